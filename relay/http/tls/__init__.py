"""Client-side TLS: the asyncio protocol, handshake scheduling and session resumption."""
