"""Lists the captured tables, for the command line, `relay check` and the dashboard."""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace

from relay.captures import explanation as rules
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.captures import ERROR_DESTINATION, EVENTS, Capture, CaptureDefinition, CaptureSnapshot, CaptureWarnings
from relay.text.counts import pluralize
from relay.text.messages import Advice

#: The count of faulty jobs stops at this number.
FAULTY_JOBS_CAP = 1_000
# Omitted rows are counted among this many of the newest jobs, because no index finds them.
_NEWEST_JOBS = 10_000


@dataclass(frozen=True, slots=True)
class CaptureList:
    """The captured tables by topic. `faulty_jobs` wait at the destination capture-fault; 1,000 means "or more"."""

    captures: list[Capture]
    faulty_jobs: int

    @property
    def faulty_jobs_advice(self) -> str | None:
        """Advice on the jobs that wait at capture-fault, or None if there are none."""
        return faulty_jobs_advice(self.faulty_jobs, cap=FAULTY_JOBS_CAP) if self.faulty_jobs else None


def faulty_jobs_advice(jobs: int, *, cap: int | None) -> Advice:
    """Returns what to do about so many jobs at the destination capture-fault."""
    return Advice(
        f"{ERROR_DESTINATION} has {pluralize(jobs, 'job', cap=cap)} for rows that have an unusable key or tenant, "
        "cannot be sent in full, or come from a replaced table",
        f"list the jobs with `relay job list --destination {ERROR_DESTINATION}`; fix the cause, send a snapshot, and "
        f"cancel them with `relay job cancel --destination {ERROR_DESTINATION}`",
    )


async def list_captures(database: Database, *, payloads: bool = True) -> CaptureList:
    """Returns the captures with their subscribers, snapshots and problems.

    Needs the role outbox_relay or outbox_reader. Without `payloads`, the problems quote no part of one.
    """
    defined = await defined_captures(database)
    [(faulty_jobs,)] = await database.fetch(
        "capture_faulty_jobs", {"destination": ERROR_DESTINATION, "cap": FAULTY_JOBS_CAP}
    )
    if not defined:
        return CaptureList([], faulty_jobs)
    topics = [f"{capture.topic}.{each}" for capture in defined for each in EVENTS]
    registry, routed, snapshots, marked = await database.transact(
        ("registry", {}),
        ("routed_topics", {}),
        ("snapshots", {}),
        ("capture_omitted", {"topics": topics, "jobs": _NEWEST_JOBS}),
    )
    destinations = {each.name: each.topics for each in registry if not each.retired}
    catalogue = {each.name for each in routed}

    def described(capture: Capture) -> Capture:
        by_topic = rules.subscribers_by_topic(capture, destinations, catalogue)
        own = _snapshots_of(capture, snapshots)
        omitted = [
            (each.events, json.loads(each.why) if payloads else None) for each in marked if each.topic == capture.topic
        ]
        return replace(
            capture,
            subscribers=sorted({name for names in by_topic.values() for name in names}),
            snapshots=own,
            omitted=sum(events for events, _ in omitted),
            problems=[
                *capture.problems,
                *rules.delivery_warnings(capture, by_topic, own),
                *(
                    rules.omitted_rows_warning(capture.table, events, why, sample_size=_NEWEST_JOBS)
                    for events, why in omitted
                ),
            ],
        )

    return CaptureList([described(each) for each in defined], faulty_jobs)


async def defined_captures(database: Database) -> list[Capture]:
    """Returns the captures with the problems that outbox_producer can see: those in the catalog, and a TRUNCATE."""
    captures = await captures_with_errors(database)
    rows = await database.fetch("capture_warnings", {}) if captures else []
    cautions = {row.table: list(rules.catalog_warnings(row.table, row.into(CaptureWarnings))) for row in rows}
    return [
        replace(each, problems=[*each.problems, *cautions.get(each.table, ()), *rules.truncation_warnings(each)])
        for each in captures
    ]


async def captures_with_errors(database: Database) -> list[Capture]:
    """Returns the captures, with only those of their problems that stop or falsify events."""
    rows = await database.fetch("captures", {})
    sending = defaultdict[str, list[str]](list)
    for row in rows:
        if row.successor is None:
            sending[row.topic].append(row.table)
    return [_with_faults(row, sending[row.topic]) for row in rows]


async def truncated_captures(database: Database, captures: Sequence[Capture]) -> list[Capture]:
    """Returns the captures whose table was truncated, with their snapshots."""
    # A replaced table cannot send a snapshot. Its TRUNCATE is reported once the capture has moved to the new table.
    found = [each for each in captures if each.truncated_at and all(p.kind != "replaced" for p in each.problems)]
    snapshots = await database.fetch("snapshots", {}) if found else []
    return [replace(each, snapshots=_snapshots_of(each, snapshots)) for each in found]


def _snapshots_of(capture: Capture, rows: Sequence[Row]) -> list[CaptureSnapshot]:
    return [each.into(CaptureSnapshot) for each in rows if each.topic == capture.topic]


def _with_faults(row: Row, with_its_topic: Sequence[str]) -> Capture:
    faults = rules.find_errors(
        row.into(CaptureDefinition),
        enabled=row.enabled,
        missing=row.missing,
        key_is_primary=row.key_is_primary,
        successor=row.successor,
        is_successor_partition=bool(row.is_successor_partition),
    )
    problems = list(faults)
    if row.successor is None and (others := [each for each in with_its_topic if each != row.table]):
        problems.append(rules.shared_topic_error(row.into(CaptureDefinition), others))
    return row.into(Capture, subscribers=None, snapshots=None, omitted=None, problems=problems)
