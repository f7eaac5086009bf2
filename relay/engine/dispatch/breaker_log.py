"""Logs when a configured destination's circuit breaker opens and closes, and when one database's jobs keep failing."""

import logging
import math

from relay.engine.flow.flow_control import FAILURES_TO_OPEN, FlowControl
from relay.model.delivery import AttemptResult, Failure
from relay.telemetry import event

# With bad jobs among good ones, the breaker opens and closes many times a second. So within this time after one
# opening, another is logged only when its probe has failed.
_QUIET_S = 60.0


class BreakerLog:
    """The events of one destination. `now_s` is any monotonic clock in seconds."""

    def __init__(self, destination: str) -> None:
        self._destination = destination
        #: Whether a success may have to be logged. Otherwise `record` can be left out for it.
        self.awaits_success = False
        self._is_open = False
        self._opened_s = -math.inf
        # The errors in a row of each database, and the databases beside whose errors another has had a success.
        self._errors: dict[str, int] = {}
        self._passed: set[str] = set()
        self._logged: set[str] = set()

    def record(self, flow: FlowControl, database: str, result: AttemptResult, now_s: float) -> None:
        """Logs what has changed with an attempt that `flow` has just finished."""
        failure, state = result.settlement.failure, flow.state(now_s)
        if state == "open" and not self._is_open and (flow.has_reopened or now_s - self._opened_s >= _QUIET_S):
            self._is_open, self._opened_s = True, now_s
            why, trace_id = _cause(failure)
            event(logging.WARNING, "breaker_opened", destination=self._destination, trace_id=trace_id, why=why)
        elif state == "closed" and self._is_open:
            self._is_open = False
            event(logging.INFO, "breaker_closed", destination=self._destination)
        if result.signal == "success":
            self._on_success(database)
        elif result.signal == "error":
            self._on_error(database, failure)
        self.awaits_success = self._is_open or bool(self._errors)

    def forget(self, database: str) -> None:
        """Forgets the errors of a database."""
        self._errors.pop(database, None)
        self._passed.discard(database)
        self._logged.discard(database)

    def _on_success(self, database: str) -> None:
        if database in self._logged:
            event(logging.INFO, "database_breaker_closed", database=database, destination=self._destination)
        self.forget(database)
        self._passed.update(self._errors)

    def _on_error(self, database: str, failure: Failure | None) -> None:
        errors = self._errors[database] = self._errors.get(database, 0) + 1
        if errors >= FAILURES_TO_OPEN and database in self._passed and database not in self._logged:
            self._logged.add(database)
            why, trace_id = _cause(failure)
            event(
                logging.WARNING,
                "database_breaker_opened",
                database=database,
                destination=self._destination,
                trace_id=trace_id,
                why=why,
            )


def _cause(failure: Failure | None) -> tuple[str | None, str | None]:
    return (failure.detail, failure.trace_id) if failure else (None, None)
