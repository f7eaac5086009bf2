"""When to claim next for a destination, and when to poll next. No I/O."""

import math
import random
from collections.abc import Sequence

from relay.engine.claim.idle_flag import IdleFlag
from relay.engine.claim.search import RangeSearch
from relay.model.claim import FirstDue
from relay.rules.backoff import next_backoff_s
from relay.rules.cooldown import Cooldown

_SHORTEST_PAUSE_S = 0.005
# Every poll reports the due jobs of a parked destination again. Such a report causes a turn only this often.
_PARKED_S = 60.0


class ClaimSchedule:
    """The time of a destination's next claim, and every event that moves it. The first claim is due at once.

    A turn begins with `begin_claim`, and ends with `skip_claim`, `park`, `continue_at`, `wait_for_capacity`, `pause` or
    `become_dormant`. If its claim fails, the turn does not end, so the claim stays due.
    """

    __slots__ = (
        "_found_by_poll",
        "_full",
        "_is_dormant",
        "_next_claim_s",
        "_parked_until_s",
        "_pause_s",
        "_was_dormant",
        "_woken",
        "full_claims",
        "is_new",
        "is_speculative",
        "requested_s",
        "search",
    )

    def __init__(self, poll_s: float) -> None:
        #: Where the next claim searches.
        self.search = RangeSearch()
        #: When it was last woken, or when due jobs were first found.
        self.requested_s = 0.0
        #: How many claims in a row have used up the capacity.
        self.full_claims = 0
        #: Whether the next claim is planned only because a job may have arrived.
        self.is_speculative = False
        #: Whether no turn has ended yet.
        self.is_new = True
        self._next_claim_s = 0.0
        self._pause_s = poll_s
        # Whether the destination has no free capacity. The dispatcher wakes it when a slot is free.
        self._full = False
        # Whether it was woken after its last turn began.
        self._woken = False
        self._is_dormant = self._was_dormant = False
        # While the destination is parked: the time from which a poll causes a turn again.
        self._parked_until_s: float | None = None
        # Whether the poller has found due jobs since it was last dormant.
        self._found_by_poll = False

    @property
    def next_claim_s(self) -> float:
        """When the next claim is due, on the policy's clock; infinite if none is planned."""
        return self._next_claim_s

    @property
    def is_parked(self) -> bool:
        """Whether the destination's last turn ended with `park`."""
        return self._parked_until_s is not None

    @property
    def was_dormant(self) -> bool:
        """Whether it was dormant until a single wake-up, as on an idle system. Then few jobs are likely to be due."""
        return self._was_dormant

    @property
    def has_backlog(self) -> bool:
        """Whether the last two claims have both used up the capacity. A few new jobs may fill a single one."""
        return self.full_claims > 1

    def ignores_polls(self, now_s: float) -> bool:
        """Whether the destination is still parked, so that the poller's report of due jobs would not cause a turn."""
        return self._parked_until_s is not None and now_s < self._parked_until_s

    def is_due(self, now_s: float) -> bool:
        """Whether to claim now. A claim may come early by half its pause, to share the statement with others."""
        return self._next_claim_s - now_s <= (0.0 if self._is_dormant else self._pause_s / 2)

    def wake(self, now_s: float) -> None:
        """Makes the next claim due at once, since a job may be due."""
        self.requested_s = now_s
        self._was_dormant = self._is_dormant and self._next_claim_s > now_s
        self._next_claim_s = 0.0
        self._pause_s = _SHORTEST_PAUSE_S
        self._woken, self.is_speculative = True, False

    def on_polled(self, due: FirstDue, now_s: float) -> bool:
        """Like `on_jobs_found`, and also makes the next claim search from this row."""
        self.search.on_polled(due, now_s)
        return self.on_jobs_found(now_s)

    def on_jobs_found(self, now_s: float) -> bool:
        """Makes the next claim due at once, unless no capacity is free. Returns whether that moved the claim."""
        if not self._found_by_poll:
            self.requested_s = now_s
        self._was_dormant, self._found_by_poll, self.is_speculative = False, True, False
        if self._full or self.ignores_polls(now_s) or self._next_claim_s <= now_s:
            return False
        self._next_claim_s = 0.0
        return True

    def begin_claim(self) -> None:
        """Records that the destination's claim is about to be planned."""
        self._woken = self._full = self._is_dormant = self.is_speculative = False
        self._parked_until_s = None

    def clear_was_dormant(self) -> None:
        """Makes the next claim an ordinary one, although it was dormant before this one."""
        self._was_dormant = False

    def skip_claim(self, until_s: float) -> None:
        """Ends a turn without a claim, because no capacity is free."""
        self._full = True
        self._end_turn(until_s)

    def park(self, now_s: float) -> None:
        """Ends a turn without a claim, and plans none: the dispatcher wakes the destination when it has capacity.

        The first poll that finds a due job still causes a turn, in which the destination asks for a slot again. That
        puts a new job ahead of the backlogs that have waited since the replica started, because the destination that
        asked last may be served first (`relay.engine.flow.fair_slots`).
        """
        self._parked_until_s = now_s + _PARKED_S if self._found_by_poll else now_s
        self._end_turn(math.inf)

    def continue_at(self, next_claim_s: float) -> None:
        """Ends a turn whose claim may have left due jobs for which capacity is free."""
        self.is_speculative = False
        self._end_turn(next_claim_s)

    def wait_for_capacity(self, until_s: float) -> None:
        """Ends a turn whose claim used up the capacity. A wake-up ends the wait earlier, but the poller does not."""
        self._full = True
        self._pause_s = _SHORTEST_PAUSE_S
        self._end_turn(until_s)

    def back_off(self, now_s: float, *, found: bool, skipped: bool, max_delay_s: float, rng: random.Random) -> None:
        """Ends a turn whose claim left capacity free, while jobs may arrive without a wake-up.

        The pause is 5 ms if the claim `found` jobs, and otherwise twice the last one. If the claim after the longest
        pause finds nothing, the destination becomes dormant. If the claim has `skipped` a due row, the next one is no
        guess.
        """
        if not found and self._pause_s >= max_delay_s:
            self.become_dormant()
            return
        self._pause_s = _SHORTEST_PAUSE_S if found else next_backoff_s(self._pause_s, _SHORTEST_PAUSE_S, max_delay_s)
        self.is_speculative = not (skipped or self._woken)
        self._end_turn(now_s + self._pause_s * rng.uniform(0.9, 1.1))

    def become_dormant(self, until_s: float = math.inf) -> None:
        """Ends a turn, and plans no claim before `until_s`, unless a wake-up comes or the poller finds a due job."""
        self._found_by_poll, self._is_dormant = False, True
        self._end_turn(until_s)

    def _end_turn(self, next_claim_s: float) -> None:
        self.is_new = False
        # A claim may have begun before the commit that woke the destination, so another one has to follow at once.
        self._next_claim_s = 0.0 if self._woken else next_claim_s


_SHORTEST_POLL_PAUSE_S = 0.05
# A poll from marks reads pg_locks, which briefly stops the server's lock manager.
_SHORTEST_MARKED_PAUSE_S = 0.25


class PollSchedule:
    """Sets the poller's pauses, which begin at 50 ms and double with each poll.

    The longest pause is `poll_s`, or `idle_poll_s` while a NOTIFY announces every new job. The pause returns to 50 ms
    when a poll finds different due jobs from the previous poll. It is cut short when a scheduled job becomes due.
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
        """The seconds that must pass before the next poll, however often the poller is woken."""
        return max(0.0, self._earliest_s - now_s)

    def reset_backoff(self) -> None:
        """Makes the next pause the shortest, because claims find the unannounced jobs before a poll can see them."""
        self._pause_s = 0.0

    def record(
        self,
        now_s: float,
        first_due: Sequence[FirstDue],
        *,
        next_due_s: float,
        took_s: float,
        used_watermark: bool,
        reset_on_new_jobs: bool = True,
    ) -> float:
        """Records a poll that has just returned; returns the seconds until the next one.

        While polls are `marked`, only they find a late commit, so the pause is at most `poll_s`. The same limit applies
        while jobs stay due, since their rows may be locked. Without `hurry`, new due jobs do not shorten the pause.
        """
        if reset_on_new_jobs and first_due and first_due != self._first_due:
            self._pause_s = 0.0
        self._first_due = first_due
        longest_s = (
            self._poll_s if used_watermark or first_due or not self._flag.notifies_all_jobs else self._idle_poll_s
        )
        self._pause_s = next_backoff_s(self._pause_s, _SHORTEST_POLL_PAUSE_S, longest_s)
        shortest_s = max(
            _SHORTEST_MARKED_PAUSE_S if used_watermark else _SHORTEST_POLL_PAUSE_S, self._cooldown_s(now_s, took_s)
        )
        self._earliest_s = now_s + shortest_s
        return max(shortest_s, min(next_due_s, longest_s, self._pause_s * self._rng.uniform(0.9, 1.1)))

    def _cooldown_s(self, now_s: float, took_s: float) -> float:
        """The pause after slow polls.

        It is at most the time since polls became slow, so that a short stall stays short.
        """
        pause_s = self._cooldown.pause_s(took_s)
        if pause_s <= _SHORTEST_POLL_PAUSE_S:
            self._slow_since_s = now_s - took_s
        return min(pause_s, now_s - self._slow_since_s)
