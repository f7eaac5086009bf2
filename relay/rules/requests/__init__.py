"""How a job becomes a request: its method, path, headers, body and signatures."""
