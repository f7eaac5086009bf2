"""When the scout polls next."""

import random
from collections.abc import Sequence

from relay.engine.claim.idle_flag import IdleFlag
from relay.model.claim import FirstDue
from relay.rules.backoff import doubled_s
from relay.rules.cooldown import Cooldown

_SHORTEST_PAUSE_S = 0.05
# A poll from marks reads pg_locks, which briefly stops the server's lock manager.
_SHORTEST_MARKED_PAUSE_S = 0.25


class Polls:
    """Sets the scout's pauses, which begin at 50 ms and double with each poll.

    The longest pause is `poll_s`, or `idle_poll_s` while a NOTIFY announces every new job. The pause returns to 50 ms
    when a poll finds other due jobs than the previous one. It is cut short when a scheduled job becomes due.
    """

    def __init__(self, flag: IdleFlag, *, poll_s: float, idle_poll_s: float, rng: random.Random) -> None:
        self._flag = flag
        self._poll_s = poll_s
        self._idle_poll_s = max(poll_s, idle_poll_s)
        self._rng = rng
        self._pause_s = 0.0
        self._earliest_s = 0.0
        self._first_due: Sequence[FirstDue] = ()
        self._cooldown = Cooldown()
        self._slow_since_s = 0.0

    def allowed_in_s(self, now_s: float) -> float:
        """The seconds that must pass before the next poll, however often the scout is woken."""
        return max(0.0, self._earliest_s - now_s)

    def stay_quick(self) -> None:
        """Makes the next pause the shortest, because claims find the unannounced jobs before a poll can see them."""
        self._pause_s = 0.0

    def record(
        self, now_s: float, first_due: Sequence[FirstDue], *, next_due_s: float, took_s: float, marked: bool
    ) -> float:
        """Records a poll that has just returned; returns the seconds until the next one.

        While polls are `marked`, only they find a late commit, so the pause is at most `poll_s`. Jobs that stay due are
        reported as often, since their rows may be locked.
        """
        if first_due and first_due != self._first_due:
            self._pause_s = 0.0
        self._first_due = first_due
        longest_s = self._poll_s if marked or first_due or not self._flag.announces else self._idle_poll_s
        self._pause_s = doubled_s(self._pause_s, _SHORTEST_PAUSE_S, longest_s)
        shortest_s = max(_SHORTEST_MARKED_PAUSE_S if marked else _SHORTEST_PAUSE_S, self._cooldown_s(now_s, took_s))
        self._earliest_s = now_s + shortest_s
        return max(shortest_s, min(next_due_s, longest_s, self._pause_s * self._rng.uniform(0.9, 1.1)))

    def _cooldown_s(self, now_s: float, took_s: float) -> float:
        """The pause after slow polls. It is no longer than they have been slow, so that a short stall stays short."""
        pause_s = self._cooldown.after(took_s)
        if pause_s <= _SHORTEST_PAUSE_S:
            self._slow_since_s = now_s - took_s
        return min(pause_s, now_s - self._slow_since_s)
