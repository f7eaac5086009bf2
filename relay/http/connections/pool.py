"""Keeps all connections of a replica, busy or idle, within its budget."""

import contextlib
from collections import OrderedDict
from collections.abc import Iterator

from relay.http.connections.connection import Connection
from relay.rules.connection_budget import extra_sockets


class Pool:
    """Counts the connections of all transports, and closes idle ones to make room.

    The dispatcher starts at most `size` requests, and each has one connection at a time. So the pool never has to
    refuse one.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        #: The connections that carry a request, or are being opened for one.
        self.busy = 0
        #: The idle connections; the one that has been idle longest comes first.
        self.idle: OrderedDict[Connection, None] = OrderedDict()
        self._extra_left = extra_sockets(size)

    def make_room(self) -> bool:
        """Close the idle connections that exceed the budget; return whether there were any."""
        surplus = min(len(self.idle), self.busy + len(self.idle) - self.size)
        self._close(surplus)
        return surplus > 0

    def close_idle(self) -> None:
        """Close all idle connections."""
        self._close(len(self.idle))

    @contextlib.contextmanager
    def extra_sockets(self, sockets: int) -> Iterator[bool]:
        """Yield whether a connection may use so many more sockets while it is being opened."""
        if sockets > self._extra_left:
            yield False
            return
        self._extra_left -= sockets
        try:
            yield True
        finally:
            self._extra_left += sockets

    def _close(self, number: int) -> None:
        for _ in range(number):
            connection, _ = self.idle.popitem(last=False)
            connection.close()
