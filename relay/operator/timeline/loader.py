"""Reads the stories of jobs. Each statement has a cap, so a job costs the same at any size of the outbox."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.endpoints import is_endpoint
from relay.model.job_state import JobState
from relay.model.timeline import SentRequest, Story
from relay.operator.timeline.record import JobOperation, JobRecord, JobTimeline, Pause, StoredRequest
from relay.operator.timeline.requests import count_pruned_requests, number_requests
from relay.operator.timeline.waits import MIN_WAIT_S, Span, compute_waits, current_blocker, lane_spans
from relay.operator.timeline.wording import delivery_latency_s

#: How many jobs each range of timeline_earlier_jobs.sql examines, and how many operations on a destination timeline_pauses.sql.
EARLIER_CAP = 1_000
OPERATIONS_CAP = 5_000
# How many failures, deliveries and operations of one job are read, and how many earlier jobs of each kind.
_MOST = 100
# How many lanes of one page get a search for earlier jobs, and how many destinations one for pauses.
_SEARCHES = 20


async def load_timelines(database: Database, ids: Sequence[int]) -> list[JobTimeline]:
    """Returns those of the jobs that exist, by id, each with its story."""
    jobs = await load_records(database, ids)
    late = [each for each in jobs if (each.end - each.created_at).total_seconds() >= MIN_WAIT_S]
    earlier = await load_records(database, sorted(await _earlier_ids(database, late) - {*ids}))
    names = sorted({each.destination for each in late if each.destination})[:_SEARCHES]
    changes = await database.fetch("timeline_pauses", {"destinations": names, "cap": OPERATIONS_CAP}) if names else []
    # Each job of a long lane is compared with all before it, which would hold up the deliveries of this replica.
    told = await asyncio.to_thread(_told, [*earlier, *jobs], _pauses(changes))
    return [told[each.id] for each in jobs]


async def add_stories(database: Database, jobs: Sequence[JobState]) -> list[JobState]:
    """Returns the same jobs, each with its `story`."""
    told = {each.job.id: each.story for each in await load_timelines(database, [each.id for each in jobs])}
    return [replace(each, story=told.get(each.id, each.story)) for each in jobs]


async def load_numbered_requests(database: Database, ids: Sequence[int]) -> dict[tuple[int, int], SentRequest]:
    """Returns the kept requests of jobs by job and claim. A delivery has the last claim of its job."""
    return {
        (job.id, each.claim or job.claims): each
        for job in await load_records(database, ids)
        for each in number_requests(job)
        if each.claim or each.ended_at == job.finished_at
    }


async def load_records(database: Database, ids: Sequence[int]) -> list[JobRecord]:
    """Returns those of the jobs that exist, by id."""
    if not ids:
        return []
    some = {"ids": sorted({*ids}), "limit": _MOST}
    jobs, requests, operations = await database.transact(
        ("timeline_jobs", some), ("timeline_requests", some), ("timeline_operations", some)
    )
    stored, done = defaultdict[int, list[StoredRequest]](list), defaultdict[int, list[JobOperation]](list)
    for row in requests:
        stored[row.job_id].append(row.into(StoredRequest))
    for row in operations:
        done[row.job_id].append(row.into(JobOperation))
    return [row.into(JobRecord, stored=stored[row.id], operations=done[row.id]) for row in jobs]


async def _earlier_ids(database: Database, late: Sequence[JobRecord]) -> set[int]:
    """Returns the jobs for which the first late job of each lane may have waited."""
    firsts = list({each.lane: each for each in reversed(late) if each.lane}.values())[:_SEARCHES]
    if not firsts:
        return set()
    [(indexed,)] = await database.fetch("entity_index", {})
    searches = [
        {
            "id": each.id,
            "destination": each.destination,
            "entity_key": each.entity_key,
            "since": each.created_at,
            "until": next((sent.began_at for sent in number_requests(each)), each.end),
            "indexed": indexed,
            "cap": EARLIER_CAP,
            "limit": _MOST,
        }
        for each in firsts
    ]
    results = await database.transact(*(("timeline_earlier_jobs", each) for each in searches))
    return {row.id for rows in results for row in rows}


def _pauses(changes: Sequence[Row]) -> dict[str, list[Pause]]:
    """Returns the pauses of each destination from the rows of timeline_pauses.sql."""
    found, lasting = defaultdict[str, list[Pause]](list), dict[str, Pause]()
    for row in changes:
        if row.is_current:
            found[row.destination].append(Pause(row.at, None, row.why))
        elif row.begins:
            lasting.setdefault(row.destination, Pause(row.at, None, row.why))
        elif pause := lasting.pop(row.destination, None):
            found[row.destination].append(pause._replace(until=row.at))
    # Whether a destination is still paused is in its row. For an endpoint, the operations say so.
    for name in filter(is_endpoint, lasting):
        found[name].append(lasting[name])
    return found


def _told(jobs: Sequence[JobRecord], pauses: Mapping[str, Sequence[Pause]]) -> dict[int, JobTimeline]:
    told, lanes = dict[int, JobTimeline](), defaultdict[tuple[str, str] | None, list[Span]](list)
    for job in sorted(jobs, key=lambda each: each.id):
        if any(each.verb == "erase" for each in job.operations):
            told[job.id] = JobTimeline(job, Story())  # its requests were erased with it
            continue
        requests = number_requests(job)
        is_later = job.status == "pending" and job.run_at > job.now
        earlier, paused = lanes[job.lane], pauses.get(job.destination or "", ())
        story = Story(
            requests=requests,
            waits=compute_waits(job, requests, earlier, paused),
            forgotten_requests=count_pruned_requests(job, requests),
            took_s=delivery_latency_s(job),
            next_request_at=job.run_at if is_later else None,
            planned_at=job.planned_at,
            held_by=current_blocker(earlier, paused) if job.status in {"pending", "blocked"} else None,
        )
        told[job.id] = JobTimeline(job, story)
        if job.lane:
            lanes[job.lane] += lane_spans(job, requests)
    return told
