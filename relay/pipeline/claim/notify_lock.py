"""How busy producers keep a server's lock for NOTIFY, judged by the number of their commits and the time of one.

A transaction with a NOTIFY holds that lock while it commits, and all databases of the server share it. So the lock is
busy for the time of a commit multiplied by their rate, and commits wait for each other as that share approaches one.
"""

import math
from collections import deque
from collections.abc import Callable
from weakref import WeakSet, WeakValueDictionary

#: The lock counts as crowded for so long after it was too busy.
CROWDED_S = 5.0
# At this share of the time, a commit waits for a sixth of its own duration on average.
_BUSY_SHARE = 0.25
# A burst may hold the lock for so many seconds beyond that share.
_BURST_S = 0.1
# Even the fastest commit counts for so long, since a NOTIFY also costs CPU time: for the producer and for each replica.
_SHORTEST_COMMIT_S = 0.0005
_MEASUREMENTS = 5


class NotifyLock:
    """A leaky bucket of the seconds for which commits hold the lock. `now_s` is any monotonic clock in seconds."""

    def __init__(self) -> None:
        self._commits_s = deque[float](maxlen=_MEASUREMENTS)
        self._commit_s = _SHORTEST_COMMIT_S
        self._level_s = self._counted_s = 0.0
        self._crowded_s = -math.inf
        #: These functions are called when the lock becomes crowded, for as long as somebody else refers to them.
        self.watchers = WeakSet[Callable[[], None]]()

    def record(self, commit_s: float) -> None:
        """Records how long a commit took.

        The second longest of the last five counts. One stall then changes nothing, and neither do the commits that
        were quick because they joined another one's flush.
        """
        self._commits_s.append(commit_s)
        self._commit_s = max(_SHORTEST_COMMIT_S, sorted(self._commits_s)[-2:][0])

    def count(self, now_s: float, commits: float = 1.0) -> bool:
        """Counts commits that have held the lock, or would have. Returns whether they have crowded it."""
        drained_s, self._counted_s = _BUSY_SHARE * (now_s - self._counted_s), now_s
        self._level_s = max(0.0, self._level_s - drained_s) + commits * self._commit_s
        # The last commit is left out, since a single one waits for nobody, however slow it is.
        if self._level_s - self._commit_s <= _BURST_S:
            return False
        self.crowd(now_s)
        return True

    def crowd(self, now_s: float) -> None:
        """Makes the lock count as crowded from now on."""
        was_crowded = self.is_crowded(now_s)
        self._level_s, self._crowded_s = 0.0, now_s
        if not was_crowded:
            for watcher in list(self.watchers):
                watcher()

    def is_crowded(self, now_s: float) -> bool:
        """Whether producers should send no NOTIFY to any database of the server."""
        return now_s < self._crowded_s + CROWDED_S


#: The lock of each server at which a replica has a database awake, by `CommitTime.server`.
NotifyLocks = WeakValueDictionary[float, NotifyLock]
