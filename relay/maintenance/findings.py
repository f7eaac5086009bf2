"""Reads the diagnosed problems (findings), which the gauge sampler uses to report failing topics and incidents."""

import contextlib
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass

from relay.captures import declared
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database
from relay.database.statements import Parameters
from relay.maintenance.incidents.observations import has_symptoms
from relay.maintenance.incidents.tracker import IncidentTracker
from relay.model.finding import Finding
from relay.operator.findings.diagnosis import diagnose
from relay.operator.findings.facts import ExpectedConfig
from relay.telemetry.counters import Gauge

#: Reading the findings is as expensive as the dashboard's overview, so they are read only once per this many samples.
SAMPLES_PER_READ = 3


@dataclass(frozen=True, slots=True)
class IncidentHints:
    """The columns of sample_scope.sql that determine whether an incident check is needed."""

    subscribed: bool
    has_next_check: bool
    incidents_due: bool
    incidents_age_s: float
    #: Parked jobs are not due, so the gauges do not show them as late.
    has_unlisted: bool
    has_broken_capture: bool


class FindingsReader:
    """Reads the diagnosed problems and updates incidents. To save queries, it runs only if the gauges show trouble."""

    def __init__(self, database: Database, tracker: IncidentTracker | None) -> None:
        self._database, self._tracker = database, tracker
        self._is_tracking = False
        self._hints: IncidentHints | None = None
        self._failed_s = -math.inf

    def hint_parameters(self) -> Parameters:
        """Returns the parameters that sample_scope.sql needs for the `IncidentHints`."""
        return {"captures": declared.to_parameter(self._tracker.declared_captures() if self._tracker else ())}

    def set_hints(self, hints: IncidentHints) -> None:
        """Stores the hints from the sample that this replica is taking, for the next `check_incidents`."""
        self._hints, self._is_tracking = hints, hints.subscribed or hints.has_next_check

    async def read(self) -> Sequence[Finding] | None:
        """Returns the findings, or None after a database error. Also updates the incidents, if they are tracked."""
        if self._tracker and self._is_tracking:
            status, _ = await self._tracker.check()
            self._failed_s = -math.inf if status else time.monotonic()
            return status.findings if status else None
        # Ignore database errors so that the other gauges are still sampled. The sample reports an unavailable database.
        with contextlib.suppress(*DATABASE_ERRORS):
            return (await diagnose(self._database, ExpectedConfig({}, 0))).findings
        return None

    async def check_incidents(self, sample: Sequence[Gauge], *, every_s: float, before_sleep: bool) -> None:
        """Updates the incidents if the latest gauge sample calls for a check and no replica has run one recently."""
        hints, self._hints = self._hints, None
        period_s = SAMPLES_PER_READ * every_s
        if not (hints and self._tracker and self._is_tracking) or time.monotonic() - self._failed_s < period_s:
            return
        is_stale = hints.incidents_age_s >= period_s
        if hints.has_next_check:
            is_due = is_stale or hints.incidents_due
        else:
            may_read = is_stale or before_sleep
            is_suspect = hints.has_unlisted or has_symptoms(sample, before_sleep=before_sleep)
            is_due = hints.has_broken_capture or (may_read and is_suspect)
        if is_due:
            await self.read()
