"""Limits how many of the portal's connections the requests for one of several databases can hold."""

import contextlib
from collections import Counter
from collections.abc import Iterator

from starlette.exceptions import HTTPException

# A fixed limit for each database would not do, since the databases of a server fail together.
_FREE_FOR_EACH_HELD = 4


class ConnectionLimiter:
    """Counts the requests of each database. One may hold at most a quarter as many `connections` as are free.

    A single database, named "", may hold all.
    """

    def __init__(self, connections: int) -> None:
        self._free = connections
        self._held = Counter[str]()

    @contextlib.contextmanager
    def acquire(self, database: str) -> Iterator[None]:
        """A context that counts a request as open. Raises HTTPException 503 if the database has used up its share."""
        if database and self._held[database] * _FREE_FOR_EACH_HELD > max(self._free, 0):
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
