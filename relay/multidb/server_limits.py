"""Limits how many databases of one server a replica visits, and how many it keeps awake."""

import enum
from collections.abc import Callable

# A database with work gives up its permit only if no permit has been passed on for STALLED_S, and it has had its own
# for TURN_S.
STALLED_S = 1.0
MIN_AWAKE_S = 5.0
# A holder that has not left after so long may be locked or silent, so the waiters no longer count on its permit.
_LEAVING_S = 5.0
# The wait queue of Need.SPARE gets one permit after the other two queues have been preferred for this many seconds.
MAX_STARVATION_S = 1.0

Shuffle = Callable[[list[str]], None]


class WakeReason(enum.IntEnum):
    """Why a database needs a connection; the most urgent reason has the lowest value."""

    #: A wake request has come.
    REQUESTED = 0
    #: A job is due.
    DUE = 1
    #: Maintenance is due, or a destination that has held its jobs back has room for one.
    BACKGROUND = 2
    NONE = 3


class Permits:
    """A semaphore with a wait queue for each need. `now_s` is any monotonic clock in seconds.

    The queues of ASKED and DUE alternate, so neither can starve the other. With `shuffle`, those of DUE and SPARE are
    served in rounds: all databases that wait when a round begins, in a random order. `on_permit` is called with each
    waiting database that gets a permit.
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
        self._needs: dict[str, WakeReason] = {}
        self._asked_next = True
        self._passed_s: float | None = None
        # Since when each holder has its permit, the earliest first. One that has agreed to leave is in `_leaving`.
        self._since_s: dict[str, float] = {}
        self._leaving: dict[str, float] = {}
        self._moved_s = 0.0

    def request(self, name: str, need: WakeReason, now_s: float) -> bool:
        """Returns whether the database has a permit. If not, it waits in the queue of its most urgent need so far."""
        if name in self._since_s:
            return True
        if len(self._since_s) + len(self._leaving) < self.size:
            self._since_s[name] = now_s
            return True
        if not self._needs:
            self._moved_s = now_s
        if need < self._needs.get(name, WakeReason.NONE):
            self._leave_queue(name)
            self._needs[name] = need
            self._queues[need].append(name)
        return False

    def release(self, name: str, now_s: float) -> None:
        """Takes a database out of its wait queue, or passes its permit on."""
        self._leave_queue(name)
        self._since_s.pop(name, None)
        self._leaving.pop(name, None)
        if self._needs and len(self._since_s) + len(self._leaving) < self.size:
            following = self._next(self._next_queue(now_s))
            self._since_s[following] = self._moved_s = now_s
            self._on_permit(following)

    def has_waiters(self, now_s: float) -> bool:
        """Whether more databases wait for a permit than are about to give one up."""
        return len(self._needs) > self._soon_free(now_s)

    def has_urgent_waiters(self, now_s: float) -> bool:
        """Like `wanted`, but counts only the databases that have a due job or a wake request."""
        return len(self._needs) - len(self._queues[WakeReason.BACKGROUND]) > self._soon_free(now_s)

    def should_preempt(self, name: str, now_s: float, *, extension_s: float = 0.0) -> bool:
        """Whether a database must give up its permit although it has work, because the wait queues have stalled.

        The queues may stall for `respite_s` seconds longer. The holders are asked one after another, the earliest
        first, since one of them may be unable to leave.
        """
        if not self.has_waiters(now_s) or now_s - self._since_s[name] < MIN_AWAKE_S:
            return False
        earlier = list(self._since_s).index(name)
        return now_s - self._moved_s >= (1 + earlier) * STALLED_S + extension_s

    def mark_leaving(self, name: str, now_s: float) -> None:
        """Records that a holder is leaving, so that no second one leaves for the same waiter."""
        if self._since_s.pop(name, None) is not None:
            self._leaving[name] = self._moved_s = now_s

    def _soon_free(self, now_s: float) -> int:
        return sum(now_s - since_s < _LEAVING_S for since_s in self._leaving.values())

    def _leave_queue(self, name: str) -> None:
        if (need := self._needs.pop(name, None)) is not None:
            self._queues[need].remove(name)

    def _next_queue(self, now_s: float) -> WakeReason:
        asked, due, spare = self._queues.values()
        if not spare:
            self._passed_s = None
        elif self._passed_s is None and (asked or due):
            self._passed_s = now_s
        elif self._passed_s is None or not (asked or due) or now_s - self._passed_s >= MAX_STARVATION_S:
            self._passed_s = None
            return WakeReason.BACKGROUND
        takes_asked = bool(asked) and (self._asked_next or not due)
        self._asked_next = not takes_asked
        return WakeReason.REQUESTED if takes_asked else WakeReason.DUE

    def _next(self, need: WakeReason) -> str:
        queue = self._queues[need]
        if need is not WakeReason.REQUESTED and self._shuffle is not None:
            if not self._left_in_round[need]:
                self._shuffle(queue)
                self._left_in_round[need] = len(queue)
            self._left_in_round[need] -= 1
        name = queue.pop(0)
        del self._needs[name]
        return name


class ServerPermits:
    """The permits of one server. Visits after a failure have separate ones, `retries`, since each may time out."""

    def __init__(
        self, *, visits: int, retries: int, awake: int, on_permit: Callable[[str], None], shuffle: Shuffle
    ) -> None:
        self.visits = Permits(visits, on_permit)
        self.retries = Permits(retries, on_permit)
        # Replicas find work in the same order. If they kept it, each database would wake in all of them at once.
        self.awake = Permits(awake, on_permit, shuffle)

    def release(self, name: str, now_s: float) -> None:
        """Takes a database out of every wait queue, and passes its permit on."""
        for permits in (self.visits, self.retries, self.awake):
            permits.release(name, now_s)
