"""Writes this replica's deliveries and failures to one database, and reads the other replicas' deliveries."""

import logging
import math
import time
from collections.abc import Mapping, Sequence

from relay.cooperative import iter_batches
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Statement, as_jsonb
from relay.engine.dispatch.failure_detector import FailedAttempt, HealthReport
from relay.engine.dispatch.queue import DestinationQueue
from relay.engine.fleet.health_decision import HealthDecision, StoredHealth, evaluate_failures
from relay.model.destination import Destination
from relay.telemetry import event


async def report_health(
    database: Database, queues: Mapping[str, DestinationQueue], *, database_name: str, actor: str
) -> None:
    """Records the outcomes since the last report, and pauses the destinations that have failed for `pause_after_s`."""
    # Copy the mapping, because a configuration reload may remove a queue during an await.
    queues = dict(queues)
    reports = await _collect_reports(queues, database_name)
    # Ignore the failures in a report that also has a delivery. Otherwise, a busy destination's row would change
    # constantly.
    delivered_s = {name: report.delivered_s for name, report in reports.items() if report.delivered_s is not None}
    for name in delivered_s:
        queues[name].outage_log.record_delivery(database_name, time.monotonic(), reports[name].failed_attempts)
    failures = {name: report for name, report in reports.items() if name not in delivered_s}
    decisions = await _evaluate_reports(database, queues, failures, database_name) if failures else {}
    [rows] = (
        await database.transact(_write_statement(queues, delivered_s, decisions)) if delivered_s or decisions else [[]]
    )
    # A null reason means that the destination's row was locked. Keep that destination's report for the next heartbeat.
    # Otherwise, its delivery would go unrecorded, and the next failure would look like part of one long outage.
    async for names in iter_batches(reports.keys() - {name for name, reason in rows if reason is None}):
        for name in names:
            queues[name].failure_detector.by_database[database_name].on_reported(reports[name])
    if overdue := [(name, reason) for name, reason in rows if reason is not None]:
        pauses = [("pause", {"name": name, "why": reason, "actor": actor}) for name, reason in overdue]
        for (name, reason), paused in zip(overdue, await database.transact(*pauses), strict=True):
            if paused:
                event(logging.WARNING, "destination_paused", destination=name, why=reason)


def read_health_statement(names: Sequence[str], failed: Sequence[tuple[str, FailedAttempt]] = ()) -> Statement:
    """Returns the statement that reads the last deliveries of destinations, and the histories of their failed jobs."""
    return "health_read", {
        "names": list(names),
        "failed_names": [name for name, _ in failed],
        "job_ids": [attempt.job_id for _, attempt in failed],
        "error_classes": [str(attempt.failure.error_class) for _, attempt in failed],
        "statuses": [attempt.failure.status for _, attempt in failed],
        "have_retry_after": [attempt.failure.retry_after_s is not None for _, attempt in failed],
    }


def apply_fleet_deliveries(
    queues: Mapping[str, DestinationQueue], rows: Sequence[Row], database_name: str, queried_s: float
) -> None:
    """Tells each destination's queue when any replica last delivered a job to that destination.

    `rows` is the result of `read_health_statement`, which was sent at `queried_s`.
    """
    for row in rows:
        if queue := queues.get(row.name):
            queue.failure_detector.record_fleet_delivery(queried_s + row.delivered_s)
            if not queue.failure_detector.is_replica_faulty(queried_s):
                queue.outage_log.record_delivery(database_name, queried_s + row.delivered_s)


async def _collect_reports(queues: Mapping[str, DestinationQueue], database_name: str) -> dict[str, HealthReport]:
    """Returns the unreported outcomes, by destination.

    A destination that only needs to check for deliveries by other replicas gets an empty report.
    """
    reports = {}
    async for batch in iter_batches(queues.items()):
        now_s = time.monotonic()
        for name, queue in batch:
            report = (
                queue.failure_detector.by_database[database_name].pending_report()
                if database_name in queue.failure_detector.by_database
                else None
            )
            if report or queue.awaits_delivery(database_name, now_s):
                reports[name] = report or HealthReport()
    return reports


async def _evaluate_reports(
    database: Database, queues: Mapping[str, DestinationQueue], failures: Mapping[str, HealthReport], database_name: str
) -> dict[str, HealthDecision]:
    """Decides which failures count against their receivers, and returns the decisions that need to be stored."""
    statement = read_health_statement(
        list(failures), [(name, attempt) for name, report in failures.items() for attempt in report.sample]
    )
    queried_s, decisions = time.monotonic(), dict[str, HealthDecision]()
    [rows] = await database.transact(statement)
    async for batch in iter_batches(rows):
        apply_fleet_deliveries(queues, batch, database_name, queried_s)
        for row in batch:
            queue, (_, sample, attempts) = queues[row.name], failures[row.name]
            firsts_s = [math.inf if offset_s is None else queried_s + offset_s for offset_s in row.firsts_s]
            stored = StoredHealth(queried_s + row.delivered_s, row.bad_jobs, queried_s + row.failing_s, row.blocking)
            decision = evaluate_failures(
                list(zip(sample, firsts_s, strict=True)), stored, queue.destination.failing_after_s
            )
            if decision.latest_failure:
                queue.failure_detector.count_failure(decision.latest_failure.at_s)
            if sample and queue.failure_detector.is_replica_faulty(queried_s):
                queue.outage_log.record_failure(database_name, sample[-1], attempts, is_confirmed=True)
            elif decision.latest_failure:
                queue.outage_log.record_failure(
                    database_name, decision.latest_failure, attempts, is_confirmed=decision.is_confirmed
                )
            if decision.latest_failure or decision.poison_jobs != stored.poison_jobs:
                decisions[row.name] = decision
    return decisions


def _write_statement(
    queues: Mapping[str, DestinationQueue], delivered_s: Mapping[str, float], decisions: Mapping[str, HealthDecision]
) -> Statement:
    now_s = time.monotonic()
    deliveries = [{"name": name, "delivered_ago_s": now_s - at_s} for name, at_s in delivered_s.items()]
    failures = [_failure_outcome(queues[name].destination, decision) for name, decision in decisions.items()]
    return "health_write", {"outcomes": as_jsonb([*deliveries, *failures])}


def _failure_outcome(destination: Destination, decision: HealthDecision) -> dict[str, object]:
    return {
        "name": destination.name,
        "error": decision.latest_failure.failure.detail if decision.latest_failure else None,
        "bad_jobs": decision.poison_jobs or None,
        "failing_after_s": 0.0 if decision.is_sustained else destination.failing_after_s,
        "pause_after_s": destination.pause_after_s,
    }
