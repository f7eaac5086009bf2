"""In multi-database mode, stops the requests for one database from using up the portal's HTTP connections."""

import contextlib
from collections import Counter
from collections.abc import Iterator

from starlette.exceptions import HTTPException

# A database's requests may use about one connection for every this many free connections. A fixed limit per database
# would not be enough, because all databases on a server can hang at the same time.
_FREE_TO_HELD_RATIO = 4


class ConnectionLimiter:
    """Limits each database's concurrent requests to about a quarter of the number of free connections.

    In single-database mode, where the database name is "", there is no limit.
    """

    def __init__(self, connections: int) -> None:
        self._free = connections
        self._held = Counter[str]()

    @contextlib.contextmanager
    def acquire(self, database: str) -> Iterator[None]:
        """Counts a request while the context is open. Raises HTTPException 503 if the database is at its limit."""
        if database and self._held[database] * _FREE_TO_HELD_RATIO > max(self._free, 0):
            raise HTTPException(503, "Try again in a minute.")
        self._held[database] += 1
        self._free -= 1
        try:
            yield
        finally:
            self._free += 1
            self._held[database] -= 1
            if not self._held[database]:
                del self._held[database]
