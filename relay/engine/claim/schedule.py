"""When to claim next for one destination."""

import math
import random

from relay.engine.claim.search import Search
from relay.model.claim import FirstDue
from relay.rules.backoff import doubled_s

_SHORTEST_PAUSE_S = 0.005
# The scout keeps reporting the jobs of a parked destination. It causes a turn only this often.
_PARKED_S = 60.0


class Schedule:
    """The time of a destination's next claim, and every event that moves it. The first claim is due at once.

    A turn begins with `begin_turn`, and ends with `skip_turn`, `park`, `continue_at`, `wait_for_capacity`, `pause` or
    `rest`. If its claim fails, the turn does not end, so the claim stays due.
    """

    __slots__ = (
        "_full",
        "_next_claim_s",
        "_parked_until_s",
        "_pause_s",
        "_rested",
        "_scouted",
        "_woken",
        "asked_s",
        "search",
    )

    def __init__(self, poll_s: float) -> None:
        #: Where the next claim searches.
        self.search = Search()
        #: When it was last woken, or when due jobs were first found.
        self.asked_s = 0.0
        self._next_claim_s = 0.0
        self._pause_s = poll_s
        # Whether the destination has no free capacity. The dispatcher wakes it when a slot is free.
        self._full = False
        # Whether it was woken after its last turn began.
        self._woken = False
        self._rested = False
        # While it is parked: from when the scout causes a turn.
        self._parked_until_s: float | None = None
        # Whether the scout has found due jobs since it last rested.
        self._scouted = False

    @property
    def next_claim_s(self) -> float:
        """When the next claim is due, on the policy's clock; infinite while the destination rests."""
        return self._next_claim_s

    @property
    def parked(self) -> bool:
        """Whether the destination's last turn ended with `park`."""
        return self._parked_until_s is not None

    @property
    def rested(self) -> bool:
        """Whether a single wake-up has ended a rest, as on an idle system. Then few jobs are likely to be due."""
        return self._rested

    def ignores_scout(self, now_s: float) -> bool:
        """Whether the destination is still parked, so that the scout's report of due jobs would not cause a turn."""
        return self._parked_until_s is not None and now_s < self._parked_until_s

    def is_due(self, now_s: float) -> bool:
        """Whether to claim now. A claim may come early by half its pause, to share the statement with others."""
        return self._next_claim_s - now_s <= self._pause_s / 2

    def wake(self, now_s: float) -> None:
        """Makes the next claim due at once, since a job may be due."""
        self.asked_s = now_s
        self._rested = self._next_claim_s == math.inf and not self.parked
        self._next_claim_s = 0.0
        self._pause_s = _SHORTEST_PAUSE_S
        self._woken = True

    def scouted(self, due: FirstDue, now_s: float) -> bool:
        """Like `has_due`, and the claim searches from this row."""
        self.search.include(due)
        return self.has_due(now_s)

    def has_due(self, now_s: float) -> bool:
        """Makes the next claim due at once, unless no capacity is free. Returns whether that moved the claim."""
        if not self._scouted:
            self.asked_s = now_s
        self._rested, self._scouted = False, True
        if self._full or self.ignores_scout(now_s) or self._next_claim_s <= now_s:
            return False
        self._next_claim_s = 0.0
        return True

    def begin_turn(self) -> None:
        """Records that the destination's claim is about to be planned."""
        self._woken = self._full = False
        self._parked_until_s = None

    def forget_rest(self) -> None:
        """Makes the next claim an ordinary one, although this one followed a rest."""
        self._rested = False

    def skip_turn(self, until_s: float) -> None:
        """Ends a turn without a claim, because no capacity is free."""
        self._full = True
        self._end_turn(until_s)

    def park(self, now_s: float) -> None:
        """Ends a turn without a claim, and plans none: the dispatcher wakes the destination when it has capacity.

        The scout's first report still causes a turn. It tells a new job from the backlogs that have waited since the
        replica started, and the latest to ask for a slot may be served first (`relay.engine.flow.fair_slots`).
        """
        self._parked_until_s = now_s + _PARKED_S if self._scouted else now_s
        self._end_turn(math.inf)

    def continue_at(self, next_claim_s: float) -> None:
        """Ends a turn whose claim may have left due jobs for which capacity is free."""
        self._end_turn(next_claim_s)

    def wait_for_capacity(self, until_s: float) -> None:
        """Ends a turn whose claim used up the capacity. A wake-up ends the wait earlier, but the scout does not."""
        self._full = True
        self._pause_s = _SHORTEST_PAUSE_S
        self._end_turn(until_s)

    def pause(self, now_s: float, *, found: bool, longest_s: float, rng: random.Random) -> None:
        """Ends a turn whose claim left capacity free, while jobs may arrive without a wake-up.

        The pause is 5 ms if the claim `found` jobs, and otherwise twice the last one. If the claim after the longest
        pause finds nothing, the destination rests.
        """
        if not found and self._pause_s >= longest_s:
            self.rest()
            return
        self._pause_s = _SHORTEST_PAUSE_S if found else doubled_s(self._pause_s, _SHORTEST_PAUSE_S, longest_s)
        self._end_turn(now_s + self._pause_s * rng.uniform(0.9, 1.1))

    def rest(self) -> None:
        """Ends a turn, and plans no claim until the destination is woken or the scout finds a due job."""
        self._scouted = False
        self._end_turn(math.inf)

    def _end_turn(self, next_claim_s: float) -> None:
        # A claim may have begun before the commit that woke the destination, so another one has to follow at once.
        self._next_claim_s = 0.0 if self._woken else next_claim_s
