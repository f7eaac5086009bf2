"""Reads a database, and applies the rule of the findings. Only `may_count` costs more with a larger backlog."""

import contextlib
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from relay.captures.listing import captures_with_faults, truncated_captures
from relay.database.connection.faults import PRIVILEGE_MISSING
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.schema.problems import sequence_problems, stopping_problems
from relay.database.statements import Parameters, as_jsonb
from relay.databases.sleep_status import visited_every_s
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import Finding, worst_first
from relay.operator.destinations.registry import Destinations
from relay.operator.findings import of_destination, of_outbox, of_table
from relay.operator.findings.facts import Expected, Facts, FailingTopics, MissingTopic, NamedJobs, Registration, Retries
from relay.operator.progress import Progress, unobserved
from relay.operator.status.snapshot import COUNTED_OF_EACH, Status, share, status_and_count
from relay.replay.backfills import all_backfills
from relay.rules.diagnosis.backlog import Count, Counted
from relay.rules.diagnosis.destination_condition import LastError
from relay.rules.diagnosis.replica_findings import received
from relay.text.sentences import Advice

#: How many retries of one priority are read to count their entities, for all destinations together.
RETRIES_CAP = 1_000
#: How many audit log entries are searched for the sync that removed a topic from the catalog.
OPERATIONS_CAP = 10_000


async def examine(
    database: Database, expected: Expected, *, may_count: bool = False, progress: Progress = unobserved
) -> Status:
    """Returns the status with its `findings`, and the `last_error` of each destination.

    A command `may_count` the whole backlog by itself, where the replicas have not, and then tells its `progress`.
    """
    registered = len(await Destinations(database).registered())
    status, count = await status_and_count(database, registered, may_count=may_count, progress=progress)
    facts = await _facts(database, status, count, expected)
    destinations = [replace(each, last_error=of_destination.last_error(each, facts)) for each in status.destinations]
    status = replace(status, destinations=destinations)
    found = [*of_outbox.findings(status, facts), *of_destination.findings(status, facts)]
    if of_vacuum := of_outbox.of_vacuum(status.vacuum_holder, await _aged_table(database)):
        found.append(of_vacuum)
    return replace(status, findings=worst_first(found), next_timer_at=facts.next_timer_at)


async def sampled_jobs(database: Database) -> frozenset[int]:
    """Returns the hashes by which `relay.databases.findings.copies` recognises a copy."""
    [rows] = await database.transact(("sampled_jobs", {}))
    return frozenset(each for (each,) in rows)


def may_have_findings(expected: Expected) -> tuple[str, Parameters]:
    """Returns the statement whose only value is false if `examine` would find nothing in a sleeping database."""
    return "may_have_findings", {
        "topics": as_jsonb({name: list(each) for name, each in expected.topics.items()}),
        "endpoint_topics": list(expected.endpoint_topics),
        "sends_deletes": bool(expected.deleting),
        "age": of_table.AGE,
        "dead_rows": of_table.DEAD_ROWS,
        "index_bytes": of_table.INDEX_BYTES,
        "bytes_per_row": of_table.BYTES_PER_ROW,
    }


async def _facts(database: Database, status: Status, count: Count | None, expected: Expected) -> Facts:
    with_jobs = [each.name for each in status.destinations if each.due or each.retrying or each.running or each.dead]
    counted = [count.of(name) if count else Counted() for name in with_jobs]
    named = {
        "destinations": with_jobs,
        "failing_ids": [each.failing_id for each in counted],
        "death_ids": [each.death_id for each in counted],
        "lease_ids": [each.lease_id for each in counted],
    }
    unpublished = expected.endpoint_topics if status.asleep or (expected.sleeps and status.is_served) else ()
    [outbox], registry, jobs, reported, visits, missing = await database.transact(
        ("finding_outbox", {}),
        ("finding_registry", {}),
        ("finding_jobs", {**named, "running": status.vacuum_holder is None}),
        ("replica_findings", {}),
        ("last_visit", {}),
        ("finding_catalog", {"topics": list(unpublished), "limit": OPERATIONS_CAP}),
    )
    registered = {row.name: row.into(Registration) for row in registry if row.topics is not None}
    wanted = {*expected.topics, *(row.name for row in registry), *(status.asleep.destinations if status.asleep else ())}
    every_s = visited_every_s(visits)
    backfills = await all_backfills(database) if any(each.paused_at for each in registered.values()) else []
    captures = await captures_with_faults(database)
    return outbox.into(
        Facts,
        endpoints_due_since=await _endpoints_due_since(database, status, every_s),
        counted=count.counts if count and count.complete else {},
        failing_topics=await _failing_topics(database, status),
        retries=await _retries(database, [row.name for row in jobs if row.failing_id]),
        backfills={each.destination: each for each in backfills if not each.ended},
        missing_topics=[row.into(MissingTopic) for row in missing],
        expected=expected,
        registry=registered,
        unregistered=frozenset(wanted - registered.keys()),
        jobs={
            row.name: row.into(NamedJobs, failure=_error(row, "failure_"), death=_error(row, "death_")) for row in jobs
        },
        captures=captures,
        truncated=await truncated_captures(database, captures),
        table_problems=await _table_problems(database),
        visited_every_s=every_s,
        reported={row.replica: received(row.findings) for row in reported},
    )


async def _failing_topics(database: Database, status: Status) -> dict[str, FailingTopics]:
    least = of_destination.SEVERAL
    if not (names := [each.name for each in status.destinations if each.retrying + each.due >= least]):
        return {}
    [rows] = await database.transact(("finding_topics", {"destinations": names, "least": least}))
    return {row.name: row.into(FailingTopics) for row in rows}


async def _retries(database: Database, names: list[str]) -> dict[str, Retries]:
    cap = share(RETRIES_CAP, len(names), least=COUNTED_OF_EACH)
    rows = await database.fetch("story_retries", {"destinations": names, "cap": cap}) if names else []
    return {row.name: row.into(Retries) for row in rows}


async def _endpoints_due_since(database: Database, status: Status, every_s: Mapping[str, float]) -> datetime | None:
    endpoints = status.endpoints
    if endpoints is None or endpoints.last_5_min is not None or not endpoints.counts.pending:
        return None
    late_s = of_destination.STUCK_S + every_s.get(ALL_ENDPOINTS, status.asleep.every_s if status.asleep else 0.0)
    return next((row.run_at for row in await database.fetch("late_endpoint", {"late_s": late_s})), None)


async def _aged_table(database: Database) -> Finding | None:
    [row] = await database.fetch("table_state", {})
    table = row.into(of_table.TableState)
    if not table.is_suspect:
        return None
    [use] = await database.fetch("table_use", {"vacuumed_at": table.vacuumed_at})
    return of_table.aged(table, use.into(of_table.TableUse))


async def _table_problems(database: Database) -> list[Advice]:
    found = await stopping_problems(database)
    # The role outbox_reader lacks the privilege to read the sequences.
    with contextlib.suppress(*PRIVILEGE_MISSING):
        found = found or [each.sentence for each in await sequence_problems(database) if each.stops]
    return found


def _error(row: Row, prefix: str) -> LastError | None:
    return row.into(LastError, prefix=prefix) if getattr(row, f"{prefix}at") else None
