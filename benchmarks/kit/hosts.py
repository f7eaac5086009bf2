"""`python -m benchmarks.kit.hosts ARGUMENTS` runs `relay` with every host name under `DOMAIN` resolved to 127.0.0.1.

Each lookup still uses a thread and calls the system resolver, but for `localhost`. A benchmark can thus use thousands
of hosts without a name server or root privileges.
"""

import socket
from typing import Any

from relay.__main__ import main

DOMAIN = "customers.test"
_getaddrinfo = socket.getaddrinfo


def _resolve_locally(host: Any, port: Any, family: int = 0, *arguments: Any, **keywords: Any) -> Any:
    if isinstance(host, bytes) and host.endswith(DOMAIN.encode()):
        host, family = b"localhost", socket.AF_INET
    return _getaddrinfo(host, port, family, *arguments, **keywords)


if __name__ == "__main__":
    socket.getaddrinfo = _resolve_locally
    main()
