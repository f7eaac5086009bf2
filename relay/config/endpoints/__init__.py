"""The `endpoints` settings, and the encryption of endpoint credentials."""
