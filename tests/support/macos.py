"""Makes Python sockets in this process behave as on macOS, in the cases where Linux is more lenient."""

import errno
import os
import socket

import pytest

#: Whether this run simulates macOS. If so, tests marked `linux` are skipped.
IS_SIMULATED = os.environ.get("RELAY_TEST_SYSTEM") == "macos"
_SOMAXCONN = 128
# The TCP_CLOSE state, as it appears in the first byte of Linux's `struct tcp_info`.
_TCP_CLOSE = b"\x07"


def simulate(patch: pytest.MonkeyPatch) -> None:
    """Patches `socket.socket` to behave as on macOS until `patch` is undone. Requires Linux."""
    listen, shutdown, setsockopt = socket.socket.listen, socket.socket.shutdown, socket.socket.setsockopt

    def listen_as_macos(sock: socket.socket, backlog: int = _SOMAXCONN) -> None:
        listen(sock, backlog or _SOMAXCONN)

    def shutdown_as_macos(sock: socket.socket, how: int) -> None:
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))
        shutdown(sock, how)

    def setsockopt_as_macos(sock: socket.socket, *arguments: object) -> None:
        if _was_reset(sock):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        setsockopt(sock, *arguments)

    patch.setattr(socket.socket, "listen", listen_as_macos)
    patch.setattr(socket.socket, "shutdown", shutdown_as_macos)
    patch.setattr(socket.socket, "setsockopt", setsockopt_as_macos)


def _was_reset(sock: socket.socket) -> bool:
    """Whether a TCP connection was reset. A new socket is also in state TCP_CLOSE, but has no peer address."""
    if sock.family not in (socket.AF_INET, socket.AF_INET6) or sock.type != socket.SOCK_STREAM:
        return False
    so_peername, sockaddr_bytes = 28, 16  # the socket module has no SO_PEERNAME constant
    try:
        sock.getsockopt(socket.SOL_SOCKET, so_peername, sockaddr_bytes)
    except OSError:
        return False
    return sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) == _TCP_CLOSE
