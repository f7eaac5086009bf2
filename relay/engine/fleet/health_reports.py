"""Reports a replica's deliveries and failures to one database, and learns of the other replicas' deliveries."""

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
    # A reload may remove a queue meanwhile.
    queues = dict(queues)
    news = await _news(queues, database_name)
    # A delivery outweighs the failures beside it, or a busy destination's row would change all the time.
    delivered_s = {name: each.delivered_s for name, each in news.items() if each.delivered_s is not None}
    for name in delivered_s:
        queues[name].outage_log.record_delivery(database_name, time.monotonic(), news[name].failed_attempts)
    failures = {name: each for name, each in news.items() if name not in delivered_s}
    verdicts = await _judge(database, queues, failures, database_name) if failures else {}
    [rows] = await database.transact(_write(queues, delivered_s, verdicts)) if delivered_s or verdicts else [[]]
    # A delivery to a locked destination is reported again, or its next failure would look like part of a long outage.
    async for names in iter_batches(news.keys() - {name for name, why in rows if why is None}):
        for name in names:
            queues[name].failure_detector.by_database[database_name].on_reported(news[name])
    if overdue := [(name, why) for name, why in rows if why is not None]:
        pauses = [("pause", {"name": name, "why": why, "actor": actor}) for name, why in overdue]
        for (name, why), paused in zip(overdue, await database.transact(*pauses), strict=True):
            if paused:
                event(logging.WARNING, "destination_paused", destination=name, why=why)


def read_health_statement(names: Sequence[str], failed: Sequence[tuple[str, FailedAttempt]] = ()) -> Statement:
    """Returns the statement that reads the last deliveries of destinations, and the histories of their failed jobs."""
    return "health_read", {
        "names": list(names),
        "failed_names": [name for name, _ in failed],
        "job_ids": [each.job_id for _, each in failed],
        "error_classes": [str(each.failure.error_class) for _, each in failed],
        "statuses": [each.failure.status for _, each in failed],
        "have_retry_after": [each.failure.retry_after_s is not None for _, each in failed],
    }


def apply_fleet_deliveries(
    queues: Mapping[str, DestinationQueue], rows: Sequence[Row], database_name: str, asked_s: float
) -> None:
    """Tells the queues of the deliveries in the rows of `read_health_statement`, which was sent at `asked_s`."""
    for row in rows:
        if queue := queues.get(row.name):
            queue.failure_detector.record_fleet_delivery(asked_s + row.delivered_s)
            if not queue.failure_detector.is_replica_faulty(asked_s):
                queue.outage_log.record_delivery(database_name, asked_s + row.delivered_s)


async def _news(queues: Mapping[str, DestinationQueue], source: str) -> dict[str, HealthReport]:
    """Returns the news by destination. One that only awaits another replica's delivery has empty news."""
    found = {}
    async for some in iter_batches(queues.items()):
        now_s = time.monotonic()
        for name, queue in some:
            news = (
                queue.failure_detector.by_database[source].pending_report()
                if source in queue.failure_detector.by_database
                else None
            )
            if news or queue.awaits_delivery(source, now_s):
                found[name] = news or HealthReport()
    return found


async def _judge(
    database: Database, queues: Mapping[str, DestinationQueue], failures: Mapping[str, HealthReport], source: str
) -> dict[str, HealthDecision]:
    """Judges the failures, and returns the verdicts that have to be written."""
    statement = read_health_statement(
        list(failures), [(name, each) for name, some in failures.items() for each in some.sample]
    )
    asked_s, verdicts = time.monotonic(), dict[str, HealthDecision]()
    [rows] = await database.transact(statement)
    async for some_rows in iter_batches(rows):
        apply_fleet_deliveries(queues, some_rows, source, asked_s)
        for row in some_rows:
            queue, (_, sample, attempts) = queues[row.name], failures[row.name]
            firsts_s = [math.inf if each is None else asked_s + each for each in row.firsts_s]
            stored = StoredHealth(asked_s + row.delivered_s, row.bad_jobs, asked_s + row.failing_s, row.blocking)
            verdict = evaluate_failures(
                list(zip(sample, firsts_s, strict=True)), stored, queue.destination.failing_after_s
            )
            if verdict.latest_failure:
                queue.failure_detector.count_failure(verdict.latest_failure.at_s)
            if sample and queue.failure_detector.is_replica_faulty(asked_s):
                queue.outage_log.record_failure(source, sample[-1], attempts, is_confirmed=True)
            elif verdict.latest_failure:
                queue.outage_log.record_failure(
                    source, verdict.latest_failure, attempts, is_confirmed=verdict.is_confirmed
                )
            if verdict.latest_failure or verdict.poison_jobs != stored.poison_jobs:
                verdicts[row.name] = verdict
    return verdicts


def _write(
    queues: Mapping[str, DestinationQueue], delivered_s: Mapping[str, float], verdicts: Mapping[str, HealthDecision]
) -> Statement:
    now_s = time.monotonic()
    deliveries = [{"name": name, "delivered_ago_s": now_s - at_s} for name, at_s in delivered_s.items()]
    failures = [_of_failure(queues[name].destination, verdict) for name, verdict in verdicts.items()]
    return "health_write", {"outcomes": as_jsonb([*deliveries, *failures])}


def _of_failure(destination: Destination, verdict: HealthDecision) -> dict[str, object]:
    return {
        "name": destination.name,
        "error": verdict.latest_failure.failure.detail if verdict.latest_failure else None,
        "bad_jobs": verdict.poison_jobs or None,
        "failing_after_s": 0.0 if verdict.is_sustained else destination.failing_after_s,
        "pause_after_s": destination.pause_after_s,
    }
