"""Round-robin scheduling of claims among the databases that have a backlog for one destination.

One database at a time claims jobs for all free capacity, and then moves to the end of the queue. Splitting the capacity
equally would be just as fair, but 32 databases would then need 32 times as many claim and settle statements.

A turn has a time limit, so an unresponsive database cannot delay the others for long.
"""

import math


class ClaimOrder:
    """The queue of databases waiting to claim jobs for one destination. A turn lasts at most `turn_s` seconds.

    `now_s` is monotonic time in seconds.
    """

    def __init__(self, turn_s: float) -> None:
        self._turn_s = turn_s
        self._queue: dict[str, None] = {}
        self._holder: str | None = None
        self.turn_expires_s = -math.inf

    def __len__(self) -> int:
        """How many databases wait for a turn."""
        return len(self._queue)

    def __contains__(self, database: str) -> bool:
        """Whether the database is queued or has the current turn, even an expired one."""
        return database == self._holder or database in self._queue

    def waiting(self, now_s: float) -> list[str]:
        """Returns the queued databases, plus the database that has the turn unless that turn has expired."""
        return [*self._queue, *([self._holder] if self._holder is not None and now_s < self.turn_expires_s else [])]

    def has_turn(self, database: str) -> bool:
        """Whether the database has the current turn. An expired turn counts until another database gets a turn."""
        return database == self._holder

    def next_turn(self, now_s: float) -> str | None:
        """Gives the turn to the first database and returns it, or None if the queue is empty or a turn is running."""
        if not self._queue or now_s < self.turn_expires_s:
            return None
        self._holder, self.turn_expires_s = next(iter(self._queue)), now_s + self._turn_s
        del self._queue[self._holder]
        return self._holder

    def join(self, database: str) -> None:
        """Ends the database's turn and appends it to the queue. An already queued database keeps its position."""
        self._end_turn(database)
        self._queue[database] = None

    def put_back(self, database: str) -> None:
        """Returns a database to the head of the queue, because there was no free capacity during its turn."""
        self._end_turn(database)
        self._queue = {database: None} | self._queue

    def leave(self, database: str) -> None:
        """Takes a database out of the queue, and ends its turn."""
        self._end_turn(database)
        self._queue.pop(database, None)

    def _end_turn(self, database: str) -> None:
        if database == self._holder:
            self._holder, self.turn_expires_s = None, -math.inf
