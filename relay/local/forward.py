"""A TCP port forwarder that makes a server on 127.0.0.1 reachable on a second port."""

import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


@contextmanager
def forward_port(port: int, *, to: int) -> Iterator[None]:
    """Forwards connections from `port` to the port `to`. Raises OSError if `port` is in use."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError), socket.create_connection(("127.0.0.1", to)) as target:
                threading.Thread(target=_copy, args=(self.request, target), daemon=True).start()
                _copy(target, self.request)

    with _Server(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            target.sendall(data)
    # Propagate the close even after a connection reset. Otherwise PostgreSQL would keep the session and its locks.
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
