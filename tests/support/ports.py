"""Allocates ports for servers that a test starts later or restarts."""

import asyncio
import contextlib
import errno
import fcntl
import os
import socket
import tempfile
from pathlib import Path

from tests.support.waiting import eventually

# The kernel assigns ephemeral ports from 32768 up, and Kubernetes uses node ports from 30000 up. So nothing else takes
# a port in this range between its allocation and the server's start.
PORTS = range(20_000, 30_000)
# A counter file that all of a user's test processes share, so that no two of them get the same port.
_TURN = Path(tempfile.gettempdir()) / f"outbox-relay-test-ports-{os.getuid()}"


def free_port() -> int:
    """Returns a port of 127.0.0.1 that is free, and that neither the kernel nor another test will take."""
    with os.fdopen(os.open(_TURN, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        last = int.from_bytes(file.read())
        for turn in range(last + 1, last + 1 + len(PORTS)):
            port = PORTS[turn % len(PORTS)]
            if _is_free(port):
                file.seek(0)
                file.write(turn.to_bytes(8))
                return port
    raise OSError(f"no port from {PORTS[0]} to {PORTS[-1]} is free")


def is_listening(port: int) -> bool:
    """Whether a server accepts connections at this port of 127.0.0.1."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


async def wait_for_port(port: int) -> None:
    """Waits until a server accepts connections at this port of 127.0.0.1."""
    await eventually(lambda: asyncio.to_thread(is_listening, port), f"a server at port {port}", every_s=0.05)


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def listen_on_same_port(*hosts: str) -> list[socket.socket]:
    """Returns a listening socket on each of these addresses, all with the same port."""
    while True:
        with contextlib.ExitStack() as stack:
            sockets = [stack.enter_context(_listening(hosts[0], 0))]
            try:
                sockets += [stack.enter_context(_listening(host, port_of(sockets[0]))) for host in hosts[1:]]
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                continue
            stack.pop_all()
            return sockets


def port_of(listener: socket.socket) -> int:
    port: int = listener.getsockname()[1]
    return port


def _listening(host: str, port: int) -> socket.socket:
    return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
