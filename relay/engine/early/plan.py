"""Decides when one destination of one source gets early tries, and for which jobs. No I/O.

Two things cause an early try:

- **Evidence** that the receiver works again earns *credit*, and each early try spends one. A successful one is evidence
  itself, so recovery doubles while it succeeds, and dies out when it does not.
- **Time** causes a *timed* try, while the destination delivers nothing after a failure that may be an outage. An
  operator's `resume --now` causes one too.

Credit is spent in *passes*. A pass reads the waiting retries in pages, and tries each of them at most once, unless the
receiver was only full. It takes the jobs of a page in random order, so that no run of bad jobs uses up the credit, and
the suspects last.
"""

import heapq
import math
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from relay.engine.early.history import PAUSE_S, SHORT_REST_S, YOUNG_S, History, has_outlived
from relay.model.delivery import EarlyTry, Failure, Job, Settlement
from relay.model.destination import RetryPolicy
from relay.model.signal import UNANSWERED
from relay.rules.backoff import delay_s
from relay.rules.outcomes.meaning import meaning

_EARNED = 2
# If a tenth of the jobs are bad, two tries would end one recovery of 80 before it has begun, and four end one of 6,500.
_EARNED_AT_FIRST = 4
# The credit is what a receiver gets if it fails again in the midst of its recovery.
_MOST_CREDIT = 128
# A delivery is evidence if the destination has had only failures for this long.
_OUTAGE_S = 5.0
# A pass begins at most this often, so that steady evidence costs few statements.
_PASS_EVERY_S = 30.0
_SHORTEST_INTERVAL_S, _LONGEST_INTERVAL_S, _INTERVAL_SHARE = 60.0, 300.0, 0.1
# The pause before a job is tried again that was refused or released.
_AGAIN_S = 1.0
# When a hold or the breaker's wait ends, due jobs get this long to show whether the receiver works.
_HEAD_START_S = 2.0
# The breaker's longest wait. A plan relies on no longer one, since a hold can be ended early.
_LONGEST_WAIT_S = 75.0
# A timed try names this many jobs, since one may wait behind an earlier job of its lane that was committed late.
_TIMED_CHOICE = 16


class Position(NamedTuple):
    """A place among the retries of a destination, in the order of the due index. Due ones count only `with_due`."""

    priority: int = 0
    run_at: datetime | None = None
    id: int = 0
    with_due: bool = False


class Page(NamedTuple):
    """Some retries that may be tried early, and where the next page begins; None if this is the last."""

    jobs: list[History]
    next: Position | None


class Candidate(NamedTuple):
    """A job that gets an `early` try from `ready_s` on, unless it has been claimed again since it had `claims`."""

    ready_s: float
    rank: float
    id: int
    claims: int
    early: EarlyTry


def _candidate(job: History, ready_s: float, *, is_timed: bool) -> Candidate:
    early = EarlyTry(is_timed, job.is_suspect, job.first_s, job.way)
    return Candidate(ready_s, job.is_suspect + job.rank, job.id, job.claims, early)


def _interval_s(failed_for_s: float) -> float:
    return min(max(_INTERVAL_SHARE * failed_for_s, _SHORTEST_INTERVAL_S), _LONGEST_INTERVAL_S)


class Plan:
    """The early tries of one destination. `now_s` is any monotonic clock in seconds, and never decreases.

    A plan is `inherited` if jobs were waiting before the replica knew the destination. They may have failed in an
    outage, so a timed try is due at once, and the first delivery is evidence.
    """

    def __init__(self, now_s: float, *, inherited: bool = False) -> None:
        #: When this replica last sent a job that was delivered, and when the next timed try is due.
        self.delivered_s = -math.inf
        self.timed_s = now_s if inherited else math.inf
        #: When an operator asked for a request that may not have been made yet.
        self.resumed_s: float | None = None
        #: Whether the next try on credit may pass an open breaker, which the retries of bad jobs can keep open.
        self.passes_breaker = False
        self._credit = 0
        # A heap of the jobs that the current pass has read and not tried.
        self._candidates: list[Candidate] = []
        self._first_page, self._next_pass_s = Position(), -math.inf
        self._next_page: Position | None = None
        self._has_new_evidence = False
        self._is_inherited = inherited
        # Since when there have been only failures; infinite after a delivery.
        self._failing_s = now_s - _OUTAGE_S if inherited else math.inf
        # From when the length of an outage counts, and the last delivery that histories have shown.
        self._outage_s, self._heard_s = now_s, -math.inf
        # The longest failure that a delivery has ended since the last pass.
        self._ended_s = 0.0
        # The longest that a job had failed which was delivered lately, and until when that counts.
        self._recovered_s, self._recovers_until_s = 0.0, -math.inf

    # What the destination's jobs have shown

    def on_delivered(
        self, now_s: float, job: Job, retry: RetryPolicy, *, took_s: float = 0.0, ends_probing: bool = False
    ) -> bool:
        """Records a delivery, and returns whether it is evidence. One that `ends_probing` of an endpoint always is."""
        outage_s = now_s - self._failing_s
        # When an outage begins, the requests that are open may still succeed.
        self.delivered_s = max(self.delivered_s, now_s - took_s)
        self._failing_s, self.timed_s, self._is_inherited = math.inf, math.inf, False
        if not (job.is_retry or ends_probing or outage_s >= _OUTAGE_S):
            return False
        # A usual claim reads no history, so the job's last delay stands for how long it has failed.
        delayed_s = min(now_s - job.due_s, delay_s(retry, job.attempts - 1, 1.0)) if job.is_retry else 0.0
        failed_for_s = now_s - job.early.first_s if job.early else delayed_s
        self._ended_s = max(self._ended_s, outage_s, failed_for_s)
        if failed_for_s >= self._recovered_s or now_s > self._recovers_until_s:
            self._recovered_s, self._recovers_until_s = failed_for_s, now_s + YOUNG_S
        is_first = job.early is None or job.early.is_timed
        if is_first and not (self._credit and self._next_try_s <= now_s + PAUSE_S):
            # A new recovery begins. It has no claim to the credit of the last one, and reads the jobs anew if it may.
            kept = () if now_s >= self._next_pass_s else self._candidates
            self._credit, self._candidates = 0, sorted(each for each in kept if not each.early.is_suspect)
        self._credit = min(_MOST_CREDIT, max(self._credit + _EARNED, _EARNED_AT_FIRST * is_first))
        self._has_new_evidence = self.passes_breaker = True
        return True

    def on_undelivered(self, now_s: float, settlement: Settlement, *, wait_s: float) -> None:
        """Records an attempt that has failed, or a job that was not sent. Flow control now waits for `wait_s`."""
        job, failure = settlement.job, settlement.failure
        if job.early and job.early.is_timed:
            self._on_timed_try(now_s, job, job.early, failure)
        elif job.early:
            self._on_try(now_s, settlement, job.early, wait_s)
        if failure is None:
            return
        may_be_outage = meaning(failure.way).may_be_outage
        # A suspect that fails once more begins no outage, or each later delivery would have it tried again.
        if job.early is None or job.early.is_timed or (may_be_outage and not job.early.is_suspect):
            self._failing_s = min(self._failing_s, now_s)
        if not (may_be_outage or (job.early and settlement.refused)):
            return
        if begins := self.timed_s == math.inf or not job.is_retry:
            self._outage_s = now_s
        # The attempt of a job that is newer than the last delivery has shown as much as a timed try would.
        if begins or (job.early is None and job.due_s > max(self.delivered_s, self._heard_s)):
            self.postpone_timed_try(now_s)
            self.wait_for_due_jobs(now_s, wait_s)

    def _on_timed_try(self, now_s: float, job: Job, early: EarlyTry, failure: Failure | None) -> None:
        # If the receiver has a new answer to this job, it may work again for the others.
        is_news = failure and failure.way != early.way and meaning(failure.way).signal in {"success", "error"}
        if self.timed_s < math.inf and (is_news or (failure is None and job.has_free_claims)):
            self.timed_s = min(self.timed_s, now_s + PAUSE_S)

    def _on_try(self, now_s: float, settlement: Settlement, early: EarlyTry, wait_s: float) -> None:
        job, failure = settlement.job, settlement.failure
        self.passes_breaker = False
        if settlement.status == "discarded":
            self._credit += 1
        elif settlement.refused or (failure is None and job.has_free_claims):
            self._credit += 1
            self.put_back([Candidate(now_s + _AGAIN_S, 0.0, job.id, job.claims, early)])
        elif failure and (failure.retry_after_s or (wait_s and meaning(failure.way).signal in UNANSWERED)):
            self._credit = 0  # further tries would cause further holds, or use up the probes that new jobs need
        elif early.is_suspect:
            self._credit = min(self._credit, max(self._credit // 2, _EARNED_AT_FIRST))

    def on_retries_appeared(self, now_s: float) -> None:
        """Records that retries wait, which may have failed at another replica."""
        if self.timed_s == math.inf:
            self._failing_s, self._outage_s = min(self._failing_s, now_s), now_s
            self.postpone_timed_try(now_s)

    def end(self) -> None:
        """Gives up the credit, since no job can use it."""
        self._credit, self._candidates, self._next_page, self._has_new_evidence = 0, [], None, False

    def _rest_s(self, job: History, now_s: float) -> float:
        """Returns a job's rest. If one that had failed as long was just delivered, an outage may have returned."""
        return SHORT_REST_S if now_s <= self._recovers_until_s and job.rest_s <= self._recovered_s else job.rest_s

    # Timed tries

    def postpone_timed_try(self, now_s: float) -> None:
        """Makes the next timed try due after the interval that suits the outage's length."""
        self.timed_s = now_s + _interval_s(now_s - self._outage_s)

    def wait_for_due_jobs(self, now_s: float, wait_s: float) -> None:
        """Lets the next timed try follow the request that flow control allows after `wait_s`."""
        if wait_s:
            self.timed_s = max(self.timed_s, now_s + min(wait_s, _LONGEST_WAIT_S) + _HEAD_START_S)

    def timed_page(self, *, is_closed: bool) -> Position:
        """Returns the page for a timed try. Unless the breaker `is_closed`, a due job may wait behind bad ones."""
        self._first_page = Position(with_due=not is_closed or self.resumed_s is not None)
        return self._first_page

    def timed_tries(self, now_s: float, jobs: Sequence[History]) -> list[list[Candidate]]:
        """Returns the jobs from which each timed try takes one, and plans the next turn.

        The first try is for the jobs that are least likely to be bad. A second one is for the others, if there are any,
        since an outage that returns makes healthy jobs look bad.
        """
        self._heard_s = max([self._heard_s, *(each.delivered_s for each in jobs)])
        jobs = sorted((each for each in jobs if each.may_be_outage and not each.is_barred), key=self._turn)
        found = [_candidate(each, self._timed_ready_s(each, now_s), is_timed=True) for each in jobs]
        likely = sum(self._doubt(each) == self._doubt(jobs[0]) for each in jobs)
        self._is_inherited = False
        self.postpone_timed_try(now_s)
        if now_s < (ready_s := min((each.ready_s for each in found[:likely]), default=now_s)) < self.timed_s:
            self.timed_s = ready_s + _AGAIN_S
            return []
        ready = ([each for each in some if each.ready_s <= now_s] for some in (found[:likely], found[likely:]))
        return [some[:_TIMED_CHOICE] for some in ready if some]

    def resumed_tries(self, now_s: float, jobs: Sequence[History]) -> list[list[Candidate]]:
        """Like `timed_tries`, for the request that an operator has asked for. No rest prevents it."""
        resumed_s, self.resumed_s = self.resumed_s, None
        if resumed_s is None or any(each.last_s > resumed_s for each in jobs):
            return []
        jobs = sorted((each for each in jobs if each.in_work_until_s <= now_s), key=self._turn)
        if jobs and self.timed_s < math.inf:
            self.postpone_timed_try(now_s)
        return [[_candidate(each, now_s, is_timed=True) for each in jobs[:_TIMED_CHOICE]]] if jobs else []

    def _doubt(self, job: History) -> tuple[bool, bool]:
        return job.is_suspect, job.is_suspect or has_outlived(job.first_s, max(self.delivered_s, self._heard_s))

    def _turn(self, job: History) -> tuple[object, ...]:
        """Equal jobs take turns, also across replicas and restarts."""
        return self._doubt(job), job.uncharged, job.rank

    def _timed_ready_s(self, job: History, now_s: float) -> float:
        if job.is_bad or job.is_costly:
            return job.ready_s(self._rest_s(job, now_s))
        # A replica that starts may have a repaired configuration. Otherwise more replicas cost a job no more tries.
        between_s = _interval_s(job.last_s - job.first_s) - _SHORTEST_INTERVAL_S + SHORT_REST_S
        return job.ready_s(between_s if job.uncharged and not self._is_inherited else 0.0)

    # How the credit is spent

    @property
    def _next_try_s(self) -> float:
        if self._next_page is not None:
            return -math.inf
        return self._candidates[0].ready_s if self._candidates else math.inf

    @property
    def credit_s(self) -> float:
        """When the credit can next be used: by `take`, or else by reading the page of `begin_page`."""
        if not self._credit:
            return math.inf
        return min(self._next_try_s, self._next_pass_s if self._has_new_evidence else math.inf)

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
        self.passes_breaker &= not tries

    def put_back(self, candidates: Iterable[Candidate]) -> None:
        """Adds jobs that the current pass has not tried."""
        for each in candidates:
            heapq.heappush(self._candidates, each)

    def begin_page(self, now_s: float) -> Position:
        """Returns where to read the next page, which begins a pass if none is under way."""
        if self._next_page is None:
            self._next_page, self._first_page = self._first_page, Position()
            self._candidates, self._has_new_evidence = [], False
        self._next_pass_s = now_s + _PASS_EVERY_S
        return self._next_page

    def on_page(self, now_s: float, page: Page) -> None:
        """Records the page that `begin_page` has asked for."""
        # Once another job has come through a failure as long, a barred one may only have met an outage that returned.
        proven_s = min(self._ended_s, self._recovered_s)
        jobs = [each for each in page.jobs if not each.is_barred or (each.may_be_outage and each.rest_s <= proven_s)]
        others_s = max([now_s, *(each.ready_s(0.0) for each in jobs if not each.is_suspect)])
        for each in jobs:
            rests = each.is_bad and each.rest_s > self._ended_s
            ready_s = each.ready_s(self._rest_s(each, now_s) if rests else 0.0)
            self.put_back([_candidate(each, max(ready_s, others_s if each.is_suspect else now_s), is_timed=False)])
        self._next_page = page.next
        if page.next is None:
            self._ended_s = 0.0
