"""Builds the HTTP request for a job: its method, path, headers, body and signatures."""
