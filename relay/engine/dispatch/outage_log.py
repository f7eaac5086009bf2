"""Logs when a destination starts failing, periodically while it fails, and when it recovers.

Times are monotonic, in seconds.
"""

import logging
from dataclasses import dataclass, field

from relay.engine.dispatch.failure_detector import FailedAttempt
from relay.telemetry import event

_LOG_INTERVAL_S = 300.0


@dataclass(slots=True)
class _Outage:
    began_s: float
    attempts: int = 0
    logged_s: float | None = None
    #: The time of the last failure in each database. Only a later delivery from one of these databases ends the outage,
    #: because a receiver may reject the jobs of just one database.
    failed_s: dict[str, float] = field(default_factory=dict)


class OutageLog:
    """One destination's outage log. All databases share it, so an outage is logged once rather than per database."""

    def __init__(self, destination: str) -> None:
        self._destination = destination
        self._outage: _Outage | None = None

    def awaits_delivery(self, database: str) -> bool:
        """Whether a delivery from this database would end an outage."""
        return self._outage is not None and database in self._outage.failed_s

    def record_failure(self, database: str, last: FailedAttempt, attempts: int, *, is_confirmed: bool) -> None:
        """Adds `attempts` failed attempts to the outage. Logs a warning only if `is_confirmed` is true."""
        outage = self._outage = self._outage or _Outage(last.at_s)
        outage.attempts += attempts
        if is_confirmed and outage.logged_s is None:
            outage.failed_s.clear()
        if is_confirmed or outage.logged_s is None:
            outage.failed_s[database] = last.at_s
        if is_confirmed and (outage.logged_s is None or last.at_s >= outage.logged_s + _LOG_INTERVAL_S):
            self._log(outage, database, last)
            outage.logged_s = last.at_s

    def _log(self, outage: _Outage, database: str, last: FailedAttempt) -> None:
        name, failure = self._destination, last.failure
        fields = {"database": database, "job": last.job_id, "why": failure.detail, "trace_id": failure.trace_id}
        if outage.logged_s is None:
            event(logging.WARNING, "destination_failing", exc_info=None, destination=name, **fields)
        else:
            totals = {"attempts": outage.attempts, "for_s": round(last.at_s - outage.began_s)}
            event(logging.WARNING, "destination_still_failing", exc_info=None, destination=name, **totals, **fields)

    def record_delivery(self, database: str, at_s: float, attempts: int = 0) -> None:
        """Ends the outage if this delivery, by any replica, came after the last failure in `database`.

        `attempts` is the number of failed attempts that have not been passed to `record_failure`.
        """
        if (outage := self._outage) is None or at_s <= outage.failed_s.get(database, at_s):
            return
        self._outage = None
        if outage.logged_s is not None:
            outage.attempts += attempts
            name, for_s = self._destination, round(at_s - outage.began_s)
            event(logging.INFO, "destination_recovered", destination=name, attempts=outage.attempts, for_s=for_s)
