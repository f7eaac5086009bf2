"""Loads the diagnostic facts from a database, and applies the finding rules to them.

The cost does not grow with the backlog, unless `may_count` is true.
"""

import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime

from relay.captures import declared
from relay.captures.listing import captures_with_errors, truncated_captures
from relay.captures.queries import list_queries
from relay.database.connection.errors import PRIVILEGE_ERRORS
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.schema.problems import fatal_problems, sequence_problems
from relay.database.statements import Parameters, as_jsonb
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import Finding, sort_by_severity
from relay.model.subscription import UnlistedTopic
from relay.multidb.sleep_status import visit_intervals_s
from relay.operator.destinations.registry import Destinations
from relay.operator.findings import destination_rules, outbox_rules, table_rules
from relay.operator.findings.facts import (
    ExampleJobs,
    ExpectedConfig,
    FailingTopics,
    FindingFacts,
    MissingTopic,
    Registration,
    RetryCount,
)
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.status.snapshot import MIN_CAP_PER_DESTINATION, Status, load_status_and_count, per_destination
from relay.replay.backfills import list_backfills
from relay.rules.diagnosis.backlog import BacklogCount, JobCounts
from relay.rules.diagnosis.destination_condition import LastError
from relay.rules.diagnosis.replica_findings import parse_findings
from relay.text.messages import Advice

#: Limits how many pending retries per priority are read to count the affected entities. The limit is divided among the
#: destinations.
RETRIES_CAP = 1_000


async def diagnose(
    database: Database, expected: ExpectedConfig, *, may_count: bool = False, progress: ProgressCallback = no_progress
) -> Status:
    """Returns the status with its `findings` and each destination's `last_error` filled in.

    If `may_count` is true and the replicas have not counted the whole backlog, counts it and reports to `progress`.
    """
    status, _ = await diagnose_with_facts(database, expected, may_count=may_count, progress=progress)
    return status


async def diagnose_with_facts(
    database: Database, expected: ExpectedConfig, *, may_count: bool = False, progress: ProgressCallback = no_progress
) -> tuple[Status, FindingFacts]:
    """Like `diagnose`, but also returns the facts from which the findings were derived."""
    registered = len(await Destinations(database).registered())
    status, count = await load_status_and_count(database, registered, may_count=may_count, progress=progress)
    facts = await _load_facts(database, status, count, expected)
    destinations = [replace(each, last_error=destination_rules.last_error(each, facts)) for each in status.destinations]
    status = replace(status, destinations=destinations)
    found = [*outbox_rules.findings(status, facts), *destination_rules.findings(status, facts)]
    if vacuum := outbox_rules.vacuum_finding(status.vacuum_holder, await _table_finding(database)):
        found.append(vacuum)
    lags_s = {each.topic: each.lag_s for each in facts.query_captures}
    status = replace(status, next_timer_at=facts.next_timer_at, capture_lag_s=lags_s)
    return replace(status, findings=sort_by_severity(found)), facts


async def sample_job_hashes(database: Database) -> frozenset[int]:
    """Returns hashes of sampled jobs, which `copy_findings` compares to detect that one database is a copy."""
    [rows] = await database.transact(("sampled_jobs", {}))
    return frozenset(job_hash for (job_hash,) in rows)


def precheck_statement(expected: ExpectedConfig) -> tuple[str, Parameters]:
    """Returns a cheap precheck query for a sleeping database. A false result means `diagnose` would find nothing."""
    return "may_have_findings", {
        "topics": as_jsonb({name: list(topics) for name, topics in expected.topics.items()}),
        "endpoint_topics": list(expected.endpoint_topics),
        "sends_deletes": bool(expected.delete_subscribers),
        "captures": declared.to_parameter(expected.captures),
        "age": table_rules.XID_AGE_THRESHOLD,
        "dead_rows": table_rules.MIN_DEAD_ROWS,
        "index_bytes": table_rules.MIN_INDEX_BYTES,
        "bytes_per_row": table_rules.MAX_INDEX_BYTES_PER_ROW,
    }


async def _load_facts(
    database: Database, status: Status, count: BacklogCount | None, expected: ExpectedConfig
) -> FindingFacts:
    with_jobs = [each.name for each in status.destinations if each.due or each.retrying or each.running or each.dead]
    counted = [count.for_destination(name) if count else JobCounts() for name in with_jobs]
    example_parameters = {
        "destinations": with_jobs,
        "failing_ids": [each.failing_id for each in counted],
        "death_ids": [each.death_id for each in counted],
        "lease_ids": [each.lease_id for each in counted],
    }
    unpublished = expected.endpoint_topics if status.asleep or (expected.sleeps and status.is_served) else ()
    [outbox], registry, jobs, reported, visits, missing = await database.transact(
        ("finding_outbox", {}),
        ("finding_registry", {}),
        ("finding_jobs", {**example_parameters, "running": status.vacuum_holder is None}),
        ("replica_findings", {}),
        ("last_visit", {}),
        ("finding_catalog", {"topics": list(unpublished)}),
    )
    registered = {row.name: row.into(Registration) for row in registry if row.topics is not None}
    expected_names = {
        *expected.topics,
        *(row.name for row in registry),
        *(status.asleep.destinations if status.asleep else ()),
    }
    every_s = visit_intervals_s(visits)
    backfills = await list_backfills(database) if any(each.paused_at for each in registered.values()) else []
    captures = await captures_with_errors(database)
    return outbox.into(
        FindingFacts,
        endpoints_due_since=await _endpoints_due_since(database, status, every_s),
        full_counts=count.counts if count and count.complete else {},
        failing_topics=await _load_failing_topics(database, status),
        retries=await _count_retries(database, [row.name for row in jobs if row.failing_id]),
        backfills={each.destination: each for each in backfills if not each.ended},
        missing_topics=[row.into(MissingTopic) for row in missing],
        unlisted=_late_unlisted(map(UnlistedTopic._make, outbox.unlisted), every_s),
        expected=expected,
        registry=registered,
        unregistered=frozenset(expected_names - registered.keys()),
        jobs={
            row.name: row.into(ExampleJobs, failure=_parse_error(row, "failure_"), death=_parse_error(row, "death_"))
            for row in jobs
        },
        captures=captures,
        truncated=await truncated_captures(database, captures),
        unapplied_captures=await declared.find_unapplied(database, expected.captures),
        query_captures=await list_queries(database),
        table_problems=await _table_problems(database),
        visited_every_s=every_s,
        replica_findings={row.replica: parse_findings(row.findings) for row in reported},
    )


def _late_unlisted(topics: Iterable[UnlistedTopic], every_s: Mapping[str, float]) -> dict[str, list[UnlistedTopic]]:
    late: dict[str, list[UnlistedTopic]] = {}
    for each in topics:
        late_s = destination_rules.LATE_S + every_s.get(each.destination, 0.0)
        if each.has_jobs and not each.is_stale and each.waited_s >= late_s:
            late.setdefault(each.destination, []).append(each)
    return late


async def _load_failing_topics(database: Database, status: Status) -> dict[str, FailingTopics]:
    min_retries = destination_rules.MIN_FAILURES
    if not (names := [each.name for each in status.destinations if each.retrying + each.due >= min_retries]):
        return {}
    [rows] = await database.transact(("finding_topics", {"destinations": names, "min_retries": min_retries}))
    return {row.name: row.into(FailingTopics) for row in rows}


async def _count_retries(database: Database, names: list[str]) -> dict[str, RetryCount]:
    cap = per_destination(RETRIES_CAP, len(names), minimum=MIN_CAP_PER_DESTINATION)
    rows = await database.fetch("timeline_retries", {"destinations": names, "cap": cap}) if names else []
    return {row.name: row.into(RetryCount) for row in rows}


async def _endpoints_due_since(database: Database, status: Status, every_s: Mapping[str, float]) -> datetime | None:
    endpoints = status.endpoints
    if endpoints is None or endpoints.last_5_min is not None or not endpoints.counts.pending:
        return None
    late_s = destination_rules.STUCK_S + every_s.get(ALL_ENDPOINTS, status.asleep.every_s if status.asleep else 0.0)
    return next((row.run_at for row in await database.fetch("late_endpoint", {"late_s": late_s})), None)


async def _table_finding(database: Database) -> Finding | None:
    [row] = await database.fetch("table_state", {})
    table = row.into(table_rules.TableState)
    if not table.is_suspect:
        return None
    [activity] = await database.fetch("table_activity", {"vacuumed_at": table.vacuumed_at})
    return table_rules.aged_table_finding(table, activity.into(table_rules.TableActivity))


async def _table_problems(database: Database) -> list[Advice]:
    found = await fatal_problems(database)
    # The role outbox_reader lacks the privilege to read the sequences.
    with contextlib.suppress(*PRIVILEGE_ERRORS):
        found = found or [each.message for each in await sequence_problems(database) if each.is_fatal]
    return found


def _parse_error(row: Row, prefix: str) -> LastError | None:
    return row.into(LastError, prefix=prefix) if getattr(row, f"{prefix}at") else None
