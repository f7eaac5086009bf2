"""Loads an entity's job timelines and timers. Timers are not indexed by entity, so they are scanned in batches."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.connection.pool import Database
from relay.endpoints.labels import add_endpoint_labels
from relay.operator.timeline.loader import load_timelines
from relay.operator.timeline.record import JobTimeline

#: Scan limits: the number of timers per batch, and the number of jobs on each side of a job in `nearby_ids`.
TIMERS_CAP = 5_000
NEARBY_CAP = 5_000
#: The maximum number of timers shown for one entity.
MAX_TIMERS = 20
_MAX_NEARBY_JOBS = 100

#: A timer's primary key: tenant, topic and name.
TimerKey = tuple[str, str, str]


@dataclass(frozen=True, slots=True)
class WaitingTimer:
    """A timer that has not fired yet. `error` is set if firing it failed and the timer was set aside."""

    topic: str
    name: str
    run_at: datetime
    error: str | None
    now: datetime


@dataclass(frozen=True, slots=True)
class TimerSearch:
    """The progress of a batched scan for an entity's timers. `after` is the cursor: the last key examined."""

    found: tuple[TimerKey, ...] = ()
    after: TimerKey | None = None
    examined: int = 0
    complete: bool = False


class EntityReader:
    """Reads the jobs and timers that have a given entity key. If `tenant` is set, searches cover only that tenant."""

    def __init__(self, database: Database, key: str, tenant: str | None) -> None:
        self._database = database
        self._key = key
        self._tenant = tenant
        self._filter = {"entity_key": key, "tenant": tenant}

    async def timelines(self, ids: Sequence[int]) -> list[JobTimeline]:
        """Returns the timelines of the given jobs, in delivery order. Jobs of other entities are omitted."""
        timelines = [
            timeline for timeline in await load_timelines(self._database, ids) if timeline.job.entity_key == self._key
        ]
        jobs = await add_endpoint_labels(self._database, [timeline.job for timeline in timelines])
        return [JobTimeline(job, timeline.story) for job, timeline in zip(jobs, timelines, strict=True)]

    async def nearby_ids(self, job_id: int) -> list[int]:
        """Returns the ids of the entity's jobs that were inserted at about the same time as job `job_id`."""
        around = {"id": job_id, "cap": NEARBY_CAP, "limit": _MAX_NEARBY_JOBS}
        return [row.id for row in await self._database.fetch("timeline_nearby_jobs", {**self._filter, **around})]

    async def inserted_at(self, job_id: int) -> datetime | None:
        """Returns the insertion time of the first job, of any entity, whose id is at least `job_id`."""
        return next(
            (row.created_at for row in await self._database.fetch("timeline_inserted_at", {"id": job_id})), None
        )

    async def search_timers(self, search: TimerSearch, *, max_batches: int) -> TimerSearch:
        """Continues the scan for the entity's timers for up to `max_batches` batches, and returns its new state."""
        for _ in range(max_batches):
            if search.complete:
                break
            tenant, topic, name = search.after or (self._tenant or "", "", "")
            batch = {"after_tenant": tenant, "after_topic": topic, "after_name": name, "limit": MAX_TIMERS}
            [row] = await self._database.fetch("timeline_timer_search", {**self._filter, **batch, "cap": TIMERS_CAP})
            # Keys sort by tenant first, so a scan for one tenant is complete when it reaches another tenant's timer.
            is_complete = row.timers < TIMERS_CAP or self._tenant not in {None, row.last[0]}
            found = (*search.found, *map(tuple, row.found))[:MAX_TIMERS]
            search = replace(search, found=found, examined=search.examined + row.timers, complete=is_complete)
            search = replace(search, after=None if is_complete else tuple(row.last))
        return search

    async def timers(self, keys: Sequence[TimerKey]) -> list[WaitingTimer]:
        """Returns the timers with these keys that have not fired yet, ordered by due time."""
        if not keys:
            return []
        columns = dict(zip(("tenants", "topics", "names"), map(list, zip(*keys, strict=True)), strict=True))
        return [
            row.into(WaitingTimer) for row in await self._database.fetch("timeline_timers", {**self._filter, **columns})
        ]
