"""Loads job timelines. Every statement has a row limit, so the cost per job is independent of the outbox's size."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.endpoints import is_endpoint
from relay.model.job_state import JobState
from relay.model.timeline import DeliveryHistory, SentRequest
from relay.operator.timeline.record import JobOperation, JobRecord, JobTimeline, Pause, StoredRequest
from relay.operator.timeline.requests import count_pruned_requests, number_requests
from relay.operator.timeline.waits import MIN_WAIT_S, Span, compute_waits, current_blocker, lane_spans
from relay.operator.timeline.wording import delivery_latency_s

#: Scan limits: jobs per index range in timeline_earlier_jobs.sql, and audit log entries per destination in
#: timeline_pauses.sql.
EARLIER_CAP = 1_000
OPERATIONS_CAP = 5_000
# The row limit for each job's failures, deliveries and audit log entries, and for each branch of
# timeline_earlier_jobs.sql.
_MAX_ROWS = 100
# One call searches at most this number of entity queues (lanes) for earlier jobs, and of destinations for pauses.
_MAX_SEARCHES = 20


async def load_timelines(database: Database, ids: Sequence[int]) -> list[JobTimeline]:
    """Returns the timelines of the given jobs, in delivery order. Jobs that do not exist are omitted."""
    jobs = await load_records(database, ids)
    late = [job for job in jobs if (job.end - job.created_at).total_seconds() >= MIN_WAIT_S]
    earlier = await load_records(database, sorted(await _earlier_ids(database, late) - {*ids}))
    names = sorted({job.destination for job in late if job.destination})[:_MAX_SEARCHES]
    changes = await database.fetch("timeline_pauses", {"destinations": names, "cap": OPERATIONS_CAP}) if names else []
    # Run in a thread, because the work is quadratic in the number of an entity's jobs and would block the event loop
    # that also delivers jobs.
    timelines = await asyncio.to_thread(_build_timelines, [*earlier, *jobs], _pauses_from_rows(changes))
    return [timelines[job.id] for job in jobs]


async def add_stories(database: Database, jobs: Sequence[JobState]) -> list[JobState]:
    """Returns copies of the jobs with `story`, the history of their requests and waits, filled in."""
    timelines = {each.job.id: each.story for each in await load_timelines(database, [job.id for job in jobs])}
    return [replace(job, story=timelines.get(job.id, job.story)) for job in jobs]


async def load_numbered_requests(database: Database, ids: Sequence[int]) -> dict[tuple[int, int], SentRequest]:
    """Returns the jobs' stored requests, keyed by job id and claim number.

    A successful delivery has no stored claim number, so it is keyed by the job's latest claim.
    """
    return {
        (job.id, request.claim or job.claims): request
        for job in await load_records(database, ids)
        for request in number_requests(job)
        if request.claim or request.ended_at == job.finished_at
    }


async def load_records(database: Database, ids: Sequence[int]) -> list[JobRecord]:
    """Returns the given jobs with their requests and audit log entries, in delivery order. Omits missing jobs."""
    if not ids:
        return []
    parameters = {"ids": sorted({*ids}), "limit": _MAX_ROWS}
    jobs, requests, operations = await database.transact(
        ("timeline_jobs", parameters), ("timeline_requests", parameters), ("timeline_operations", parameters)
    )
    stored, job_operations = defaultdict[int, list[StoredRequest]](list), defaultdict[int, list[JobOperation]](list)
    for row in requests:
        stored[row.job_id].append(row.into(StoredRequest))
    for row in operations:
        job_operations[row.job_id].append(row.into(JobOperation))
    return [row.into(JobRecord, stored=stored[row.id], operations=job_operations[row.id]) for row in jobs]


async def _earlier_ids(database: Database, late: Sequence[JobRecord]) -> set[int]:
    """Returns the ids of earlier jobs that may have blocked the first late job of each entity and destination."""
    first_late_jobs = list({job.lane: job for job in reversed(late) if job.lane}.values())[:_MAX_SEARCHES]
    if not first_late_jobs:
        return set()
    [(indexed,)] = await database.fetch("entity_index", {})
    searches = [
        {
            "position": job.position,
            "destination": job.destination,
            "entity_key": job.entity_key,
            "since": job.created_at,
            "until": next((request.began_at for request in number_requests(job)), job.end),
            "indexed": indexed,
            "cap": EARLIER_CAP,
            "limit": _MAX_ROWS,
        }
        for job in first_late_jobs
    ]
    results = await database.transact(*(("timeline_earlier_jobs", search) for search in searches))
    return {row.id for rows in results for row in rows}


def _pauses_from_rows(changes: Sequence[Row]) -> dict[str, list[Pause]]:
    """Returns the pauses of each destination from the rows of timeline_pauses.sql."""
    pauses, open_pauses = defaultdict[str, list[Pause]](list), dict[str, Pause]()
    for row in changes:
        if row.is_current:
            pauses[row.destination].append(Pause(row.at, None, row.why))
        elif row.begins:
            open_pauses.setdefault(row.destination, Pause(row.at, None, row.why))
        elif pause := open_pauses.pop(row.destination, None):
            pauses[row.destination].append(pause._replace(until=row.at))
    # For a destination, an ongoing pause was already added from its `is_current` row. Endpoints have no such row, so a
    # pause that has no end in the audit log is still ongoing.
    for name in filter(is_endpoint, open_pauses):
        pauses[name].append(open_pauses[name])
    return pauses


def _build_timelines(jobs: Sequence[JobRecord], pauses: Mapping[str, Sequence[Pause]]) -> dict[int, JobTimeline]:
    timelines, lanes = dict[int, JobTimeline](), defaultdict[tuple[str, str] | None, list[Span]](list)
    for job in sorted(jobs, key=lambda job: job.position):
        if any(operation.verb == "erase" for operation in job.operations):
            timelines[job.id] = JobTimeline(job, DeliveryHistory())  # erasing a job also deletes its requests
            continue
        requests = number_requests(job)
        is_later = job.status == "pending" and job.run_at > job.now
        earlier, paused = lanes[job.lane], pauses.get(job.destination or "", ())
        history = DeliveryHistory(
            requests=requests,
            waits=compute_waits(job, requests, earlier, paused),
            forgotten_requests=count_pruned_requests(job, requests),
            took_s=delivery_latency_s(job),
            next_request_at=job.run_at if is_later else None,
            planned_at=job.planned_at,
            held_by=current_blocker(earlier, paused) if job.status in {"pending", "blocked"} else None,
        )
        timelines[job.id] = JobTimeline(job, history)
        if job.lane:
            lanes[job.lane] += lane_spans(job, requests)
    return timelines
