"""What a response means, what is kept of it, and what becomes of the job."""
