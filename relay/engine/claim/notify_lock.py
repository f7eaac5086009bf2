"""How busy producers keep a server's lock for NOTIFY, judged by the number of their commits and the time of one.

A transaction with a NOTIFY holds that lock while it commits, and all databases of the server share it. So the lock is
busy for the time of a commit multiplied by their rate, and commits wait for each other as that share approaches one.
`now_s` is any monotonic clock in seconds.
"""

import math
from collections import deque
from collections.abc import Callable
from weakref import WeakSet, WeakValueDictionary

# At this share of the time, a commit waits for a sixth of its own duration on average.
_BUSY_SHARE = 0.25
#: The seconds for which a burst in one database may hold the lock beyond that share. All databases together get more,
#: so that a single busy one is noticed first, and the others keep their NOTIFYs.
DATABASE_BURST_S, _SERVER_BURST_S = 0.1, 0.2
_CROWDED_S = 5.0
# Even the fastest commit counts for so long, since a NOTIFY also costs CPU time: for the producer and for each replica.
_SHORTEST_COMMIT_S = 0.0005
_MEASUREMENTS = 5


class LockTime:
    """A leaky bucket of the seconds for which commits hold the lock. After it overflows, it is crowded for 5 s."""

    def __init__(self, burst_s: float) -> None:
        self._burst_s = burst_s
        self._level_s = self._added_s = 0.0
        self._crowded_s = -math.inf

    def add(self, now_s: float, commits: float, commit_s: float) -> bool:
        """Adds commits that have held the lock, or would have. Returns whether the bucket has overflowed."""
        drained_s, self._added_s = _BUSY_SHARE * (now_s - self._added_s), now_s
        self._level_s = max(0.0, self._level_s - drained_s) + commits * commit_s
        # The last commit is left out, since a single one waits for nobody, however slow it is.
        overflows = self._level_s - commit_s > self._burst_s
        if overflows:
            self.crowd(now_s)
        return overflows

    def crowd(self, now_s: float) -> None:
        """Makes the lock count as crowded from now on."""
        self._level_s, self._crowded_s = 0.0, now_s

    def is_crowded(self, now_s: float) -> bool:
        """Whether these producers should send no NOTIFY."""
        return now_s < self._crowded_s + _CROWDED_S


class NotifyLock:
    """The lock of one server: how long a commit holds it, and whether its databases together crowd it."""

    def __init__(self) -> None:
        self.commit_s = _SHORTEST_COMMIT_S
        self._commits_s = deque[float](maxlen=_MEASUREMENTS)
        self._time = LockTime(_SERVER_BURST_S)
        #: These functions are called when the lock becomes crowded, for as long as somebody else refers to them.
        self.watchers = WeakSet[Callable[[], None]]()

    def record(self, commit_s: float, *, is_first: bool) -> None:
        """Records how long a commit took.

        The second longest of the last five counts. One stall then changes nothing, and neither do the commits that
        were quick because they joined another one's flush. If it `is_first` after an idle time, it counts twice, since
        the server may have become slower meanwhile.
        """
        self._commits_s.extend([commit_s, commit_s] if is_first else [commit_s])
        self.commit_s = max(_SHORTEST_COMMIT_S, sorted(self._commits_s)[-2:][0])

    def add(self, now_s: float, commits: float) -> bool:
        """Adds the commits of one database, as `LockTime.add` does."""
        was_crowded = self.is_crowded(now_s)
        overflows = self._time.add(now_s, commits, self.commit_s)
        if overflows and not was_crowded:
            for watcher in list(self.watchers):
                watcher()
        return overflows

    def is_crowded(self, now_s: float) -> bool:
        """Whether producers should send no NOTIFY to any database of the server."""
        return self._time.is_crowded(now_s)


#: The lock of each server at which a replica has a database awake, by `CommitTime.server`.
NotifyLocks = WeakValueDictionary[float, NotifyLock]
