"""Lists the captured tables, for the command line, `relay check` and the dashboard."""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace

from relay.captures import drift
from relay.captures import explanation as rules
from relay.captures.queries import list_queries
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.captures import (
    ERROR_DESTINATION,
    EVENTS,
    Capture,
    CaptureDefinition,
    CaptureProblem,
    CaptureSnapshot,
    CaptureWarnings,
    QueryCapture,
)
from relay.text.counts import pluralize
from relay.text.messages import Advice

#: The cap when counting the jobs for rows that could not be captured. Their destination is `capture-fault`.
FAULTY_JOBS_CAP = 1_000
# How many of the newest jobs to search for events whose payload omits the row. No index covers such events.
_NEWEST_JOBS = 10_000


@dataclass(frozen=True, slots=True)
class CaptureList:
    """The captured tables and the query captures, each ordered by topic.

    `faulty_jobs` is the number of jobs at the destination capture-fault, which collects rows that could not be
    captured. 1,000 means "1,000 or more".
    """

    captures: list[Capture]
    faulty_jobs: int
    queries: list[QueryCapture]

    @property
    def faulty_jobs_advice(self) -> str | None:
        """Advice on the jobs for rows that could not be captured, or None if there are no such jobs."""
        return faulty_jobs_advice(self.faulty_jobs, cap=FAULTY_JOBS_CAP) if self.faulty_jobs else None


def faulty_jobs_advice(jobs: int, *, cap: int | None) -> Advice:
    """Returns advice on the jobs for rows that could not be captured. `jobs` is their number."""
    return Advice(
        f"{ERROR_DESTINATION} has {pluralize(jobs, 'job', cap=cap)} for rows that have an unusable key or tenant, "
        "cannot be sent in full, or come from a replaced table",
        f"list the jobs with `relay job list --destination {ERROR_DESTINATION}`; fix the cause, "
        f"{rules.snapshot_advice('TABLE')}, and cancel the jobs with "
        f"`relay job cancel --destination {ERROR_DESTINATION}`",
    )


async def list_captures(database: Database, *, payloads: bool = True) -> CaptureList:
    """Returns the captures with their subscribers, snapshots and problems.

    Requires the role outbox_relay or outbox_reader. If `payloads` is false, problem messages quote no payload data.
    """
    defined = await defined_captures(database)
    [(faulty_jobs,)] = await database.fetch(
        "capture_faulty_jobs", {"destination": ERROR_DESTINATION, "cap": FAULTY_JOBS_CAP}
    )
    queries = await list_queries(database)
    if not defined:
        return CaptureList([], faulty_jobs, queries)
    topics = [f"{capture.topic}.{each}" for capture in defined for each in EVENTS]
    registry, routed, snapshots, omitted_rows = await database.transact(
        ("registry", {}),
        ("routed_topics", {}),
        ("snapshots", {}),
        ("capture_omitted", {"topics": topics, "jobs": _NEWEST_JOBS}),
    )
    destinations = {each.name: each.topics for each in registry if not each.retired}
    catalog = {each.name for each in routed}

    def with_details(capture: Capture) -> Capture:
        by_topic = rules.subscribers_by_topic(capture, destinations, catalog)
        capture_snapshots = _capture_snapshots(capture, snapshots)
        omitted = [
            (each.events, json.loads(each.why) if payloads else None)
            for each in omitted_rows
            if each.topic == capture.topic
        ]
        warnings = [
            *rules.delivery_warnings(capture, by_topic, capture_snapshots),
            *(
                rules.omitted_rows_warning(capture.table, events, why, sample_size=_NEWEST_JOBS)
                for events, why in omitted
            ),
        ]
        return replace(
            capture,
            subscribers=sorted({name for names in by_topic.values() for name in names}),
            snapshots=capture_snapshots,
            omitted=sum(events for events, _ in omitted),
            problems=[*capture.problems, *(warnings if capture.has_triggers else ())],
        )

    return CaptureList([with_details(each) for each in defined], faulty_jobs, queries)


async def defined_captures(database: Database) -> list[Capture]:
    """Returns all captures, but lists only those problems that the role outbox_producer is allowed to see.

    These are the problems derived from the system catalog, and the warnings about missing events.
    """
    captures = await captures_with_errors(database)
    rows = await database.fetch("capture_warnings", {}) if captures else []
    warnings = {row.table: list(rules.catalog_warnings(row.table, row.into(CaptureWarnings))) for row in rows}

    def with_warnings(capture: Capture) -> Capture:
        found = [*warnings.get(capture.table, ()), *rules.truncation_warnings(capture), *drift.missed_warnings(capture)]
        return replace(capture, problems=[*capture.problems, *found])

    return [with_warnings(capture) if capture.has_triggers else capture for capture in captures]


async def captures_with_errors(database: Database) -> list[Capture]:
    """Returns the captures with their errors (which cause missing or wrong events).

    The only warning is that a table is gone.
    """
    rows = await database.fetch("captures", {})
    tables_by_topic = defaultdict[str, list[str]](list)
    for row in rows:
        if row.state in ("active", "disabled"):
            tables_by_topic[row.topic].append(row.table)
    return [_build_capture(row, tables_by_topic[row.topic]) for row in rows]


async def truncated_captures(database: Database, captures: Sequence[Capture]) -> list[Capture]:
    """Returns the captures whose table was truncated, with their snapshots."""
    # Skip the tables that cannot send a snapshot. The TRUNCATE is reported once the new table is captured.
    truncated = [
        capture
        for capture in captures
        if capture.truncated_at and capture.has_triggers and all(p.kind != "replaced" for p in capture.problems)
    ]
    snapshots = await database.fetch("snapshots", {}) if truncated else []
    return [replace(capture, snapshots=_capture_snapshots(capture, snapshots)) for capture in truncated]


def _capture_snapshots(capture: Capture, rows: Sequence[Row]) -> list[CaptureSnapshot]:
    return [row.into(CaptureSnapshot) for row in rows if row.topic == capture.topic]


def _build_capture(row: Row, same_topic_tables: Sequence[str]) -> Capture:
    problems = _find_problems(row, same_topic_tables)
    return row.into(Capture, subscribers=None, snapshots=None, omitted=None, problems=problems)


def _find_problems(row: Row, same_topic_tables: Sequence[str]) -> list[CaptureProblem]:
    definition = row.into(CaptureDefinition)
    if row.state == "lost":
        return [drift.lost_error(definition)]
    if row.state == "gone":
        return [drift.gone_warning(definition)]
    errors = rules.find_errors(
        definition,
        enabled=row.enabled,
        missing=row.missing,
        key_is_primary=row.key_is_primary,
        successor=row.successor,
        is_successor_partition=bool(row.is_successor_partition),
    )
    problems = list(errors)
    if row.successor is None and (others := [table for table in same_topic_tables if table != row.table]):
        problems.append(rules.shared_topic_error(definition, others))
    return problems
