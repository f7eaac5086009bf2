"""Rule 2: a job that arrives after failing brings along the retries that have failed like it. No I/O.

A *pass* reads the waiting retries of one destination in pages, and makes those due that are within its *reach*.
"""

import math
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from relay.model.delivery import RetryState
from relay.rules.backoff import MIN_EARLY_DELAY_S

#: As the kind of a reach, this stands for all kinds of failure.
ANY_KIND = "*"
#: A job that arrives sooner has met a stray failure, which says nothing about other jobs.
MIN_OUTAGE_S = 30.0
#: A pass makes no retry due while so many are. That is what a receiver gets at most if it fails again meanwhile.
MAX_DUE_RETRIES = 256
_MAX_AGE_FACTOR = 4
# The jobs of a pass ask for the next one as they arrive. It waits for this long, unless it reaches twice as far.
_PASS_EVERY_S = 15.0
_ABANDONED_S = 600.0


@dataclass(slots=True)
class Outage:
    """A period in which every request to a destination has failed. Times are monotonic, in seconds."""

    since_s: float = math.inf
    #: Since when rule 1 may have left jobs without an early try. Even a short outage must then trigger rule 2.
    uncovered_since_s: float = math.inf

    def on_failure(self, now_s: float, *, has_early_try: bool) -> None:
        """Records a failed request. `is_covered` says that rule 1 can be relied on to retry it."""
        self.since_s = min(self.since_s, now_s)
        if not has_early_try:
            self.uncovered_since_s = min(self.uncovered_since_s, now_s)

    def triggers_recovery(self, now_s: float) -> bool:
        """Whether a delivery that ends the outage now triggers rule 2."""
        return now_s - self.since_s >= MIN_OUTAGE_S or now_s - self.uncovered_since_s >= MIN_EARLY_DELAY_S


class RetryCursor(NamedTuple):
    """A place among the retries of a destination, in the order of the due index."""

    priority: int = 0
    run_at: datetime | None = None
    id: int = 0


class RecoveryScan:
    """The passes of one destination at one source. `now_s` is any monotonic clock in seconds."""

    def __init__(self) -> None:
        #: For each kind of failure, for how long a job may have failed to be within the reach of the latest pass.
        self.max_ages_s: dict[str, float] = {}
        self._began_s = self._read_s = -math.inf
        self._next_reach_s: dict[str, float] = {}
        # Where the pass under way goes on, and whether it has stopped there since too many retries were due.
        self._position: RetryCursor | None = None
        self._is_full = self._has_arrival = False

    def on_recovered(self, kind: str, failing_s: float) -> None:
        """Records a delivery after so many seconds of failures, of which the last was of this kind."""
        self._next_reach_s[kind] = max(self._next_reach_s.get(kind, 0.0), _MAX_AGE_FACTOR * failing_s)
        self._has_arrival = True

    @property
    def next_page_s(self) -> float:
        """When the next page is due. After a full one, a job has to arrive first."""
        if self._position is not None:
            return math.inf if self._is_full and not self._has_arrival else -math.inf
        if not self._next_reach_s:
            return math.inf
        is_further = max(self._next_reach_s.values()) > 2 * max(self.max_ages_s.values(), default=0.0)
        return -math.inf if is_further else self._began_s + _PASS_EVERY_S

    def covers(self, failing: RetryState | None, now_s: float) -> bool:
        """Whether a pass would bring this job along, had it not been due already."""
        if failing is None or failing.kind is None:
            return False
        latest_s = self.max_ages_s.get(failing.kind, 0.0) if now_s - self._read_s <= _PASS_EVERY_S else 0.0
        return now_s - failing.since_s <= max(latest_s, self._next_reach_s.get(failing.kind, 0.0))

    def is_expired(self, now_s: float) -> bool:
        """Whether no page is planned, and the last one was read so long ago that its pass may be forgotten."""
        return self.next_page_s == math.inf and now_s - self._read_s > _ABANDONED_S

    def begin_page(self, now_s: float) -> RetryCursor:
        """Returns where to read the next page, which begins a pass if none is under way."""
        if self._position is None:
            self._position, self._began_s = RetryCursor(), now_s
            self.max_ages_s, self._next_reach_s = self._next_reach_s, {}
        self._read_s, self._is_full, self._has_arrival = now_s, False, False
        return self._position

    def end_page(self, position: RetryCursor | None, *, is_full: bool) -> None:
        """Records where the pass goes on; None if it has ended."""
        self._position, self._is_full = position, is_full
