"""Decides when one destination of one source gets early tries, and for which jobs. No I/O.

Two things cause an early try:

- **Evidence** that the receiver works again earns *credit*, and each early try spends one. A successful one is evidence
  itself, so recovery doubles while it succeeds, and dies out when it does not.
- **Time** causes a single *timed* try, while the destination delivers nothing after a failure that suggests an outage.

Credit is spent in *passes*. A pass reads the waiting retries in pages, and tries each of them at most once, unless the
receiver was only full. It takes the jobs of a page in random order, so that no run of bad jobs uses up the credit.
"""

import heapq
import math
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from relay.engine.early.failures import is_unanswered, suggests_outage
from relay.engine.early.outcome import has_free_claims
from relay.model.delivery import Job, Settlement

_EARNED = 2
# If a tenth of the jobs are bad, two tries would end one recovery of 80 before it has begun, and four end one of 6,500.
_EARNED_AT_FIRST = 4
# The credit is what a receiver gets if it fails again in the midst of its recovery.
_MOST_CREDIT = 128
# A delivery is evidence if the destination has had only failures for this long.
_OUTAGE_S = 5.0
# A pass begins at most this often, so that steady evidence does not hammer the jobs that are bad for good.
_PASS_EVERY_S = 30.0
_SHORTEST_INTERVAL_S, _LONGEST_INTERVAL_S, _INTERVAL_SHARE = 60.0, 300.0, 0.1
# If the receiver rejects the job of a timed try, it may work again for the others. The next one follows this soon.
_AFTER_VERDICT_S = 10.0
# The pause before a job is tried again that was refused or released.
_AGAIN_S = 1.0


class Position(NamedTuple):
    """A place among the waiting retries of a destination, in the order of the due index."""

    priority: int = 0
    run_at: datetime | None = None
    id: int = 0


class Candidate(NamedTuple):
    """A waiting retry that may be tried from `ready_s` on, unless it has been claimed again since it had `claims`.

    `rank` is a random number. `uncharged` is how many of its claims were not charged, and `after_outage` says that its
    last failure suggests an outage.
    """

    ready_s: float
    rank: float
    id: int
    claims: int
    uncharged: int = 0
    after_outage: bool = False


class Page(NamedTuple):
    """The candidates among some waiting retries, and where the next page begins; None if this is the last."""

    candidates: list[Candidate]
    next: Position | None


def for_timed_try(candidates: Iterable[Candidate], now_s: float) -> list[Candidate]:
    """Returns those that a timed try may take, in its order: the jobs take turns, also across replicas and restarts."""
    ready = (each for each in candidates if each.after_outage and each.ready_s <= now_s)
    return sorted(ready, key=lambda each: (each.uncharged, each.rank))


class Plan:
    """The early tries of one destination. `now_s` is any monotonic clock in seconds, and never decreases.

    A plan is `inherited` if jobs were waiting before the replica knew the destination. They may have failed in an
    outage, so a timed try is due at once, and the first delivery is evidence.
    """

    def __init__(self, now_s: float, *, inherited: bool = False) -> None:
        self._credit = 0
        # A heap of the jobs that the current pass has read and not tried.
        self._candidates: list[Candidate] = []
        self._next_page: Position | None = None
        self._next_pass_s = -math.inf
        self._has_new_evidence = False
        # Since when there have been only failures; infinite after a delivery.
        self._failing_s = -math.inf if inherited else math.inf
        # From when the length of an outage counts.
        self._outage_s = now_s
        #: When the next timed try is due.
        self.timed_s = now_s if inherited else math.inf

    # What the destination's jobs have shown

    def on_delivered(self, now_s: float, job: Job, *, ends_probing: bool = False) -> bool:
        """Records a delivery, and returns whether it is evidence. One that `ends_probing` of an endpoint always is."""
        is_evidence = job.is_retry or ends_probing or now_s - self._failing_s >= _OUTAGE_S
        self._failing_s = self.timed_s = math.inf
        if not is_evidence:
            return False
        if not job.early and self.credit_s == math.inf:
            # A new recovery begins. It has no claim to the credit of the last one, and reads the jobs anew if it may.
            self._credit = 0
            if now_s >= self._next_pass_s:
                self._candidates = []
        self._credit = min(_MOST_CREDIT, max(self._credit + _EARNED, 0 if job.early else _EARNED_AT_FIRST))
        self._has_new_evidence = True
        return True

    def on_undelivered(self, now_s: float, settlement: Settlement, *, is_open: bool) -> None:
        """Records an attempt that has failed, or a job that was not sent. `is_open` is about the circuit breaker."""
        job, failure = settlement.job, settlement.failure
        if job.early and settlement.status == "discarded":
            self._credit += 1
        elif job.early and (settlement.refused or (failure is None and has_free_claims(job))):
            self._credit += 1
            heapq.heappush(self._candidates, Candidate(now_s + _AGAIN_S, 0.0, job.id, job.claims))
        elif job.early and is_open and failure is not None and is_unanswered(failure):
            self._credit = 0  # further tries would use up the probes that new jobs need
        if failure is None:
            return
        # An answer that fails a job once more begins no outage, or each later delivery would have that job tried again.
        if not job.early or is_unanswered(failure):
            self._failing_s = min(self._failing_s, now_s)
        if suggests_outage(failure):
            if self.timed_s == math.inf or not job.is_retry:
                self._outage_s = now_s
            self.postpone_timed_try(now_s)
        elif job.early and not is_unanswered(failure) and self.timed_s < math.inf:
            self.timed_s = min(self.timed_s, now_s + _AFTER_VERDICT_S)

    def on_retries_appeared(self, now_s: float) -> None:
        """Records that retries wait, which may have failed at another replica."""
        if self.timed_s == math.inf:
            self._failing_s, self._outage_s = min(self._failing_s, now_s), now_s
            self.postpone_timed_try(now_s)

    def postpone_timed_try(self, now_s: float) -> None:
        """Makes the next timed try due after the interval that suits the outage's length."""
        interval_s = _INTERVAL_SHARE * (now_s - self._outage_s)
        self.timed_s = now_s + min(max(interval_s, _SHORTEST_INTERVAL_S), _LONGEST_INTERVAL_S)

    def end(self) -> None:
        """Gives up the credit, since no job can use it."""
        self._credit, self._candidates, self._next_page, self._has_new_evidence = 0, [], None, False

    # How the credit is spent

    @property
    def credit_s(self) -> float:
        """When the credit can next be used: by `take`, or else by reading the page of `begin_page`."""
        if not self._credit:
            return math.inf
        if self._next_page is not None:
            return -math.inf
        if self._candidates:
            return self._candidates[0].ready_s
        return self._next_pass_s if self._has_new_evidence else math.inf

    @property
    def has_candidates(self) -> bool:
        """Whether the current pass has read jobs that it has not tried."""
        return bool(self._candidates)

    def take(self, now_s: float, most: int) -> list[Candidate]:
        """Removes and returns the jobs to try now. The caller reports those that have started to `spend`."""
        taken: list[Candidate] = []
        while len(taken) < min(most, self._credit) and self._candidates and self._candidates[0].ready_s <= now_s:
            taken.append(heapq.heappop(self._candidates))
        return taken

    def spend(self, tries: int) -> None:
        """Records that so many early tries have started."""
        self._credit = max(0, self._credit - tries)

    def put_back(self, candidates: Iterable[Candidate]) -> None:
        """Adds jobs that the current pass has not tried."""
        for each in candidates:
            heapq.heappush(self._candidates, each)

    def begin_page(self, now_s: float) -> Position:
        """Returns where to read the next page, which begins a pass if none is under way."""
        if self._next_page is None:
            self._next_page, self._has_new_evidence = Position(), False
        self._next_pass_s = now_s + _PASS_EVERY_S
        return self._next_page

    def on_page(self, page: Page) -> None:
        """Records the page that `begin_page` has asked for."""
        self.put_back(page.candidates)
        self._next_page = page.next
