"""What people are told about a job, a destination or an installation, and what they should check."""
