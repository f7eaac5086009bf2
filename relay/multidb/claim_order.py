"""How the databases that have a backlog for one destination take turns to claim: a round robin.

One of them claims at a time, for all the free capacity, and then goes to the end of the queue. Equal parts for all at
once would be as fair, but 32 databases would then need 32 times as many claims and settles.

A turn has a time limit, so that a database which does not answer delays the others only that long.
"""

import math


class ClaimOrder:
    """The queue of databases that wait to claim for one destination. A turn lasts at most `lapse_s` seconds.

    `now_s` is any monotonic clock in seconds.
    """

    def __init__(self, turn_s: float) -> None:
        self._lapse_s = turn_s
        self._queue: dict[str, None] = {}
        self._holder: str | None = None
        #: When the current turn lapses.
        self.turn_expires_s = -math.inf

    def __len__(self) -> int:
        """How many databases wait for a turn."""
        return len(self._queue)

    def __contains__(self, database: str) -> bool:
        """Whether a database waits for a turn, or got the last one and has not ended it."""
        return database == self._holder or database in self._queue

    def waiting(self, now_s: float) -> list[str]:
        """The databases that wait for a turn, or have one that has not lapsed."""
        return [*self._queue, *([self._holder] if self._holder is not None and now_s < self.turn_expires_s else [])]

    def has_turn(self, database: str) -> bool:
        """Whether a database got the last turn and has not ended it."""
        return database == self._holder

    def next_turn(self, now_s: float) -> str | None:
        """Gives the turn to the first database and returns it; None if nobody waits, or a turn is still running."""
        if not self._queue or now_s < self.turn_expires_s:
            return None
        self._holder, self.turn_expires_s = next(iter(self._queue)), now_s + self._lapse_s
        del self._queue[self._holder]
        return self._holder

    def join(self, database: str) -> None:
        """Puts a database at the end of the queue, which ends its turn. One that already waits keeps its position."""
        self._end_turn(database)
        self._queue[database] = None

    def put_back(self, database: str) -> None:
        """Puts a database at the head of the queue, since no capacity was free in its turn."""
        self._end_turn(database)
        self._queue = {database: None} | self._queue

    def leave(self, database: str) -> None:
        """Takes a database out of the queue, and ends its turn."""
        self._end_turn(database)
        self._queue.pop(database, None)

    def _end_turn(self, database: str) -> None:
        if database == self._holder:
            self._holder, self.turn_expires_s = None, -math.inf
