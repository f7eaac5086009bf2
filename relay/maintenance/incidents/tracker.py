"""Diagnoses one database, updates its incidents (lasting delivery problems) and writes their events."""

import logging
from collections.abc import Callable, Mapping
from dataclasses import asdict, fields
from datetime import UTC, datetime
from typing import Any, NamedTuple

from relay.config import Settings
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.maintenance.incidents.observations import affected_destinations, observe
from relay.model.captures import Declared
from relay.operator.findings.destination_rules import LATE_S
from relay.operator.findings.diagnosis import diagnose_with_facts
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.findings.headline_counts import format_count
from relay.operator.status.snapshot import Status
from relay.rules.diagnosis.incidents import Incident, Observation, Problem, decide, next_check_s
from relay.telemetry import event

#: To tell whether a destination's late jobs are all the relay's own events, incident_only_events.sql reads this many of
#: the first and of the last pending jobs of each priority.
JOBS_CAP = 25
# Headlines are truncated, because one that lists five long topics would exceed the limits of chat and paging services.
_MAX_HEADLINE_LENGTH = 400
_FIELDS = frozenset(each.name for each in fields(Incident))

Event = dict[str, object]


class IncidentCheck(NamedTuple):
    """The result of a check. `status` is None if the findings could not be read."""

    status: Status | None
    has_events: bool = False


class IncidentTracker:
    """Opens and closes one database's incidents. All state is in the database, so any replica can run the next check.

    `name` is the database's name, or "" if the relay serves a single database.
    """

    def __init__(self, database: Database, name: str, settings: Callable[[], Settings]) -> None:
        self._database, self._name, self._settings = database, name, settings

    async def check(self) -> IncidentCheck:
        """Runs one check. A database error is only logged, because the next check catches up."""
        try:
            return await self._check()
        except DATABASE_ERRORS as error:
            raise_if_cancelled()
            report_failure(error)
            return IncidentCheck(None)

    def declared_captures(self) -> tuple[Declared, ...]:
        """Returns the captures that the current configuration declares."""
        return self._settings().declared_captures()

    async def _check(self) -> IncidentCheck:
        # Read the state before the findings, so that the write is rejected if another replica stores a check meanwhile.
        [state] = await self._database.fetch("incident_read", {})
        # Omit this replica's destinations, so that all replicas compute the same findings. Its captures are needed,
        # because one that was never applied has left no trace in the database.
        expected = ExpectedConfig({}, 0, captures=self.declared_captures())
        status, facts = await diagnose_with_facts(self._database, expected)
        if not status.is_served:
            return IncidentCheck(status)  # `no_replica` hides other findings, which would look like a recovery
        incidents: dict[str, Incident] = {}
        events: list[Event] = []
        now_s, needs_next_check = state.now.timestamp(), False
        if state.subscribed:
            observed = observe(status, facts, only_events=await self._only_events(status))
            stored = {subject: _deserialize(each) for subject, each in state.incidents.items()}
            incidents, events = self._advance(stored, observed, now_s)
            needs_next_check = bool(incidents) or any(
                each.retrying and not each.paused_why for each in status.destinations
            )
        written = await self._database.fetch(
            "incident_write",
            {
                "previous": state.checked_at,
                "checked_at": state.now,
                "next_check_s": next_check_s(incidents.values(), now_s) if needs_next_check else None,
                "incidents": as_jsonb({subject: asdict(each) for subject, each in incidents.items()}),
                "events": as_jsonb(events),
            },
        )
        return IncidentCheck(status, has_events=bool(written))

    async def _only_events(self, status: Status) -> set[str]:
        if not (names := affected_destinations(status.findings)):
            return set()
        parameters = {"destinations": names, "cap": JOBS_CAP, "late_s": LATE_S, "running": status.vacuum_holder is None}
        return {row.name for row in await self._database.fetch("incident_only_events", parameters)}

    def _advance(
        self, stored: Mapping[str, Incident], observed: Mapping[str, Observation], now_s: float
    ) -> tuple[dict[str, Incident], list[Event]]:
        incidents, events = dict[str, Incident](), list[Event]()
        for subject in sorted({*stored, *observed}):
            before, observation = stored.get(subject), observed.get(subject)
            after, kind = decide(before, observation, now_s=now_s, after_s=self._failing_after_s(subject, before))
            if after:
                incidents[subject] = after
            if kind and (incident := after or before):
                data = self._event_data(subject, incident, observation, before)
                events.append({"event": f"job.{kind}", "destination": incident.destination, "data": data})
        return incidents, events

    def _failing_after_s(self, subject: str, incident: Incident | None) -> float:
        settings = self._settings()
        if subject in settings.destinations:
            return settings.destinations[subject].failing_after_s
        # A destination missing from this configuration belongs to another deployment, so keep the stored threshold.
        return incident.after_s if incident and incident.destination else settings.defaults.failing_after_s

    def _event_data(self, subject: str, incident: Incident, observation: Observation, before: Incident | None) -> Event:
        since = datetime.fromtimestamp(incident.since_s, UTC).isoformat()
        data: Event = {"subject": subject, "code": incident.code, "since": since}
        if isinstance(observation, Problem):
            # Omit the finding's cause, because it can quote a receiver's response.
            finding = observation.finding.in_database(self._name)
            growth = ""
            if before and before.is_open and (size := observation.size):
                jobs = format_count(size.jobs, "job", more=size.waiting is None)
                growth = f"; the backlog has grown from {before.baseline_jobs:,} to {jobs}"
            headline = finding.headline[: _MAX_HEADLINE_LENGTH - len(growth)] + growth
            data |= {"headline": headline, "remedy": finding.remedy, "topics": finding.topics}
        return data


def report_failure(error: Exception) -> None:
    """Logs that a check could not be completed."""
    event(logging.WARNING, "incident_check_failed", why=" ".join(str(error).split()) or type(error).__name__)


def _deserialize(stored: Mapping[str, Any]) -> Incident:
    """Deserializes a stored incident, ignoring unknown keys written by a newer relay version."""
    values = {key: stored[key] for key in _FIELDS & stored.keys()}
    if values.get("growth"):
        values["growth"] = _deserialize(values["growth"])
    return Incident(**values)
