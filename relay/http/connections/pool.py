"""Keeps the total number of HTTP connections, busy or idle, within the connection budget."""

import contextlib
from collections import OrderedDict
from collections.abc import Iterator

from relay.http.connections.connection import Connection
from relay.rules.connection_budget import extra_sockets


class Pool:
    """Counts the connections of all transports, and closes the least recently used idle ones to stay within `size`.

    The dispatcher runs at most `size` concurrent requests, and each request uses one connection at a time, so the pool
    never has to deny a connection.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        #: The number of connections that are in use by a request or are being opened.
        self.busy = 0
        #: The idle connections, least recently used first.
        self.idle: OrderedDict[Connection, None] = OrderedDict()
        self._free_extra_sockets = extra_sockets(size)

    def make_room(self) -> bool:
        """Closes the idle connections that exceed the budget, and returns whether there were any."""
        surplus = min(len(self.idle), self.busy + len(self.idle) - self.size)
        self._close(surplus)
        return surplus > 0

    def close_idle(self) -> None:
        """Closes all idle connections."""
        self._close(len(self.idle))

    @contextlib.contextmanager
    def extra_sockets(self, sockets: int) -> Iterator[bool]:
        """Reserves additional sockets for trying several addresses in parallel. Yields False if too few are free."""
        if sockets > self._free_extra_sockets:
            yield False
            return
        self._free_extra_sockets -= sockets
        try:
            yield True
        finally:
            self._free_extra_sockets += sockets

    def _close(self, count: int) -> None:
        for _ in range(count):
            connection, _ = self.idle.popitem(last=False)
            connection.close()
