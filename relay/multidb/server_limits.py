"""Per-server semaphores that limit how many databases a replica visits concurrently, and how many it keeps awake."""

import enum
from collections.abc import Callable

# A busy database is forced to disconnect only if no waiting database has received a permit for STALLED_S, and the busy
# database has held its own permit for at least MIN_AWAKE_S.
STALLED_S = 1.0
MIN_AWAKE_S = 5.0
# If a database takes longer than this to release its permit, it may be blocked on a lock or unresponsive, so the permit
# no longer counts as about to be freed.
_RELEASE_TIMEOUT_S = 5.0
# After the lowest-priority wait queue (BACKGROUND) has been skipped for this long, it gets one permit, so that it
# cannot starve.
MAX_STARVATION_S = 1.0

Shuffle = Callable[[list[str]], None]


class WakeReason(enum.IntEnum):
    """Why a database needs a connection; the most urgent reason has the lowest value."""

    #: A wake request was received.
    REQUESTED = 0
    #: A job is due.
    DUE = 1
    #: Maintenance is due, or a destination that was blocking the database's jobs has capacity again.
    BACKGROUND = 2
    NONE = 3


class Permits:
    """A semaphore with one wait queue per `WakeReason`. `now_s` is monotonic time in seconds.

    The REQUESTED and DUE queues alternate, so neither can starve the other. If `shuffle` is given, the DUE and
    BACKGROUND queues are served in rounds: each round serves the databases that were waiting at its start, in random
    order. `on_permit` is called with the name of each waiting database that gets a permit.
    """

    def __init__(self, size: int, on_permit: Callable[[str], None], shuffle: Shuffle | None = None) -> None:
        self.size = size
        self._on_permit = on_permit
        self._shuffle = shuffle
        self._queues: dict[WakeReason, list[str]] = {
            WakeReason.REQUESTED: [],
            WakeReason.DUE: [],
            WakeReason.BACKGROUND: [],
        }
        self._left_in_round = dict.fromkeys(self._queues, 0)
        self._waiters: dict[str, WakeReason] = {}
        self._prefer_requested = True
        self._starved_since_s: float | None = None
        # When each database acquired its permit, oldest first. A database moves to `_leaving` when it starts to
        # disconnect.
        self._acquired_s: dict[str, float] = {}
        self._leaving: dict[str, float] = {}
        self._last_progress_s = 0.0

    def request(self, name: str, reason: WakeReason, now_s: float) -> bool:
        """Returns True if the database has or gets a permit. Otherwise queues it under its most urgent reason."""
        if name in self._acquired_s:
            return True
        if len(self._acquired_s) + len(self._leaving) < self.size:
            self._acquired_s[name] = now_s
            return True
        if not self._waiters:
            self._last_progress_s = now_s
        if reason < self._waiters.get(name, WakeReason.NONE):
            self._leave_queue(name)
            self._waiters[name] = reason
            self._queues[reason].append(name)
        return False

    def release(self, name: str, now_s: float) -> None:
        """Removes a database from its wait queue, or releases its permit to the next waiter."""
        self._leave_queue(name)
        self._acquired_s.pop(name, None)
        self._leaving.pop(name, None)
        if self._waiters and len(self._acquired_s) + len(self._leaving) < self.size:
            waiter = self._pop_waiter(self._next_queue(now_s))
            self._acquired_s[waiter] = self._last_progress_s = now_s
            self._on_permit(waiter)

    def has_waiters(self, now_s: float) -> bool:
        """Whether the waiting databases outnumber the permits that are about to be freed."""
        return len(self._waiters) > self._soon_free(now_s)

    def has_urgent_waiters(self, now_s: float) -> bool:
        """Like `has_waiters`, but counts only the databases that have a due job or a wake request."""
        return len(self._waiters) - len(self._queues[WakeReason.BACKGROUND]) > self._soon_free(now_s)

    def should_preempt(self, name: str, now_s: float, *, extension_s: float = 0.0) -> bool:
        """Whether a busy database must give up its permit because the wait queues have stalled.

        `extension_s` is added to the tolerated stall time. Databases are preempted one at a time, starting with the one
        that has held its permit longest. If that database cannot disconnect, the next one is preempted.
        """
        if not self.has_waiters(now_s) or now_s - self._acquired_s[name] < MIN_AWAKE_S:
            return False
        position = list(self._acquired_s).index(name)
        return now_s - self._last_progress_s >= (1 + position) * STALLED_S + extension_s

    def mark_leaving(self, name: str, now_s: float) -> None:
        """Marks a permit as about to be freed, so that no second database gives up its permit for the same waiter."""
        if self._acquired_s.pop(name, None) is not None:
            self._leaving[name] = self._last_progress_s = now_s

    def _soon_free(self, now_s: float) -> int:
        return sum(now_s - since_s < _RELEASE_TIMEOUT_S for since_s in self._leaving.values())

    def _leave_queue(self, name: str) -> None:
        if (reason := self._waiters.pop(name, None)) is not None:
            self._queues[reason].remove(name)

    def _next_queue(self, now_s: float) -> WakeReason:
        requested, due, background = self._queues.values()
        if not background:
            self._starved_since_s = None
        elif self._starved_since_s is None and (requested or due):
            self._starved_since_s = now_s
        elif (
            self._starved_since_s is None or not (requested or due) or now_s - self._starved_since_s >= MAX_STARVATION_S
        ):
            self._starved_since_s = None
            return WakeReason.BACKGROUND
        takes_requested = bool(requested) and (self._prefer_requested or not due)
        self._prefer_requested = not takes_requested
        return WakeReason.REQUESTED if takes_requested else WakeReason.DUE

    def _pop_waiter(self, reason: WakeReason) -> str:
        queue = self._queues[reason]
        if reason is not WakeReason.REQUESTED and self._shuffle is not None:
            if not self._left_in_round[reason]:
                self._shuffle(queue)
                self._left_in_round[reason] = len(queue)
            self._left_in_round[reason] -= 1
        name = queue.pop(0)
        del self._waiters[name]
        return name


class ServerPermits:
    """One server's semaphores: `visits` for checking sleeping databases, and `awake` for keeping databases awake.

    A check after a failure uses `retries` instead of `visits`, so that its timeout does not block other checks.
    """

    def __init__(
        self, *, visits: int, retries: int, awake: int, on_permit: Callable[[str], None], shuffle: Shuffle
    ) -> None:
        self.visits = Permits(visits, on_permit)
        self.retries = Permits(retries, on_permit)
        # Replicas find work in the same order. Without shuffling, all would wake the same database at the same time.
        self.awake = Permits(awake, on_permit, shuffle)

    def release(self, name: str, now_s: float) -> None:
        """Removes a database from every wait queue, and releases any permit that it holds."""
        for permits in (self.visits, self.retries, self.awake):
            permits.release(name, now_s)
