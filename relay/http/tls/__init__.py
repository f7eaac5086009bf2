"""TLS on a connection: the protocol, the scheduling of handshakes, and sessions to resume."""
