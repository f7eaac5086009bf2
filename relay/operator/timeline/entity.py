"""The stories and the timers of one entity. No index has its timers, so a search for them goes in steps."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.connection.pool import Database
from relay.endpoints.labels import add_endpoint_labels
from relay.operator.timeline.loader import load_timelines
from relay.operator.timeline.record import JobTimeline

#: How many timers one statement examines, and how many jobs on each side of a job.
TIMERS_CAP = 5_000
NEARBY_CAP = 5_000
#: How many timers of an entity are shown.
MAX_TIMERS = 20
_MOST_NEAR = 100

#: Tenant, topic and name.
TimerKey = tuple[str, str, str]


@dataclass(frozen=True, slots=True)
class WaitingTimer:
    """A timer that has not fired. It has an `error` if it was set aside."""

    topic: str
    name: str
    run_at: datetime
    error: str | None
    now: datetime


@dataclass(frozen=True, slots=True)
class TimerSearch:
    """How far a search for timers has come. `after` is the last key that it has examined."""

    found: tuple[TimerKey, ...] = ()
    after: TimerKey | None = None
    examined: int = 0
    complete: bool = False


class EntityReader:
    """The jobs and timers with an entity key: all of them, or those of a tenant."""

    def __init__(self, database: Database, key: str, tenant: str | None) -> None:
        self._database = database
        self._key = key
        self._tenant = tenant
        self._filter = {"entity_key": key, "tenant": tenant}

    async def timelines(self, ids: Sequence[int]) -> list[JobTimeline]:
        """Returns those of the jobs that belong to the entity, by id."""
        told = [each for each in await load_timelines(self._database, ids) if each.job.entity_key == self._key]
        jobs = await add_endpoint_labels(self._database, [each.job for each in told])
        return [JobTimeline(job, each.story) for job, each in zip(jobs, told, strict=True)]

    async def nearby_ids(self, job_id: int) -> list[int]:
        """Returns the ids of its jobs that were inserted at about the same time as this job."""
        around = {"id": job_id, "cap": NEARBY_CAP, "limit": _MOST_NEAR}
        return [row.id for row in await self._database.fetch("timeline_nearby_jobs", {**self._filter, **around})]

    async def inserted_at(self, job_id: int) -> datetime | None:
        """Returns when the first job of any entity from this id on was inserted."""
        return next(
            (row.created_at for row in await self._database.fetch("timeline_inserted_at", {"id": job_id})), None
        )

    async def search_timers(self, search: TimerSearch, *, max_batches: int) -> TimerSearch:
        """Continues a search for so many steps, or until it has ended."""
        for _ in range(max_batches):
            if search.complete:
                break
            tenant, topic, name = search.after or (self._tenant or "", "", "")
            step = {"after_tenant": tenant, "after_topic": topic, "after_name": name, "limit": MAX_TIMERS}
            [row] = await self._database.fetch("timeline_timer_search", {**self._filter, **step, "cap": TIMERS_CAP})
            # The key begins with the tenant, so its timers end where another tenant's begin.
            is_over = row.timers < TIMERS_CAP or self._tenant not in {None, row.last[0]}
            found = (*search.found, *map(tuple, row.found))[:MAX_TIMERS]
            search = replace(search, found=found, examined=search.examined + row.timers, complete=is_over)
            search = replace(search, after=None if is_over else tuple(row.last))
        return search

    async def timers(self, keys: Sequence[TimerKey]) -> list[WaitingTimer]:
        """Returns those of these timers that still wait, by time."""
        if not keys:
            return []
        columns = dict(zip(("tenants", "topics", "names"), map(list, zip(*keys, strict=True)), strict=True))
        return [
            row.into(WaitingTimer) for row in await self._database.fetch("timeline_timers", {**self._filter, **columns})
        ]
