"""Rule 2: when a failing job is delivered, makes the retries with the same kind of failure due immediately. No I/O.

A *recovery scan* reads a destination's waiting retries in pages, and *expedites* (makes due) every job that has been
failing for no longer than a *maximum age*. The maximum age is four times the duration of the delivered job's failures.
"""

import math
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from relay.model.delivery import RetryState
from relay.rules.backoff import MIN_EARLY_DELAY_S

#: The wildcard key in `max_ages_s`, which matches every kind of failure.
ANY_KIND = "*"
#: A job must have failed for this long for its delivery to indicate a recovery, rather than an isolated failure.
MIN_OUTAGE_S = 30.0
#: A scan stops making retries due while this many are already due. This limits the load on a receiver that fails again.
MAX_DUE_RETRIES = 256
_MAX_AGE_FACTOR = 4
# The minimum interval between scans, because each retry that a scan makes due requests another scan when it succeeds. A
# scan starts sooner if its maximum age (`max_ages_s`) is more than twice that of the previous scan.
_SCAN_INTERVAL_S = 15.0
_IDLE_EXPIRY_S = 600.0


@dataclass(slots=True)
class Outage:
    """A period in which every request to a destination has failed. Times are monotonic, in seconds."""

    since_s: float = math.inf
    #: The time of the first failure that may not have been given an early try (an extra retry). After such a failure,
    #: the end of even a short outage must make the waiting retries due.
    uncovered_since_s: float = math.inf

    def on_failure(self, now_s: float, *, has_early_try: bool) -> None:
        """Records a failed request. `has_early_try` means that the job can be expected to get an early try."""
        self.since_s = min(self.since_s, now_s)
        if not has_early_try:
            self.uncovered_since_s = min(self.uncovered_since_s, now_s)

    def triggers_recovery(self, now_s: float) -> bool:
        """Whether the outage has lasted long enough that a delivery at `now_s` should expedite the waiting retries."""
        return now_s - self.since_s >= MIN_OUTAGE_S or now_s - self.uncovered_since_s >= MIN_EARLY_DELAY_S


class RetryCursor(NamedTuple):
    """Keyset pagination cursor over a destination's retries, in the order of the index job_due."""

    priority: int = 0
    run_at: datetime | None = None
    id: int = 0


class RecoveryScan:
    """Schedules the recovery scans for one destination in one database. `now_s` is monotonic time in seconds."""

    def __init__(self) -> None:
        #: Per kind of failure: the latest scan expedites the jobs that have been failing for at most this long.
        self.max_ages_s: dict[str, float] = {}
        self._began_s = self._read_s = -math.inf
        self._next_max_ages_s: dict[str, float] = {}
        # The cursor of the scan in progress, or None. `_is_full` means that the scan stopped because too many retries
        # were due, and `_has_recovery` that a job has been delivered since the last page was read.
        self._position: RetryCursor | None = None
        self._is_full = self._has_recovery = False

    def on_recovered(self, kind: str, failing_s: float) -> None:
        """Requests a scan after the delivery of a job that failed for `failing_s`. `kind` is how it last failed."""
        self._next_max_ages_s[kind] = max(self._next_max_ages_s.get(kind, 0.0), _MAX_AGE_FACTOR * failing_s)
        self._has_recovery = True

    @property
    def next_page_s(self) -> float:
        """When the next page is due. A scan that stopped at MAX_DUE_RETRIES continues only after a delivery."""
        if self._position is not None:
            return math.inf if self._is_full and not self._has_recovery else -math.inf
        if not self._next_max_ages_s:
            return math.inf
        doubles_max_age = max(self._next_max_ages_s.values()) > 2 * max(self.max_ages_s.values(), default=0.0)
        return -math.inf if doubles_max_age else self._began_s + _SCAN_INTERVAL_S

    def covers(self, retry_state: RetryState | None, now_s: float) -> bool:
        """Whether a recent or requested scan would expedite a job with this retry state, if it were still waiting."""
        if retry_state is None or retry_state.kind is None:
            return False
        max_age_s = self.max_ages_s.get(retry_state.kind, 0.0) if now_s - self._read_s <= _SCAN_INTERVAL_S else 0.0
        return now_s - retry_state.since_s <= max(max_age_s, self._next_max_ages_s.get(retry_state.kind, 0.0))

    def is_expired(self, now_s: float) -> bool:
        """Whether this state can be dropped, because no page is scheduled and the last page was read long ago."""
        return self.next_page_s == math.inf and now_s - self._read_s > _IDLE_EXPIRY_S

    def begin_page(self, now_s: float) -> RetryCursor:
        """Returns the cursor for the next page, starting a new scan if none is in progress."""
        if self._position is None:
            self._position, self._began_s = RetryCursor(), now_s
            self.max_ages_s, self._next_max_ages_s = self._next_max_ages_s, {}
        self._read_s, self._is_full, self._has_recovery = now_s, False, False
        return self._position

    def end_page(self, position: RetryCursor | None, *, is_full: bool) -> None:
        """Saves the cursor for the next page. A `position` of None ends the scan."""
        self._position, self._is_full = position, is_full
