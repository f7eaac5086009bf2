"""Finds what an endpoint is waiting for: the failed jobs that block its entities, and its requests in progress."""

from typing import NamedTuple

from relay.endpoints.scope import TenantScope
from relay.operator.endpoints.history import EndpointJob, JobFilter, find_jobs, list_jobs
from relay.operator.endpoints.viewing import Endpoint

#: The maximum number of entities or jobs returned.
MAX_RESULTS = 10
#: The cap on the count of jobs that wait behind a failed job.
BLOCKED_JOBS_CAP = 100
_SCAN_SIZE = 100


class BlockedEntity(NamedTuple):
    """An entity blocked by a failed `job`. `behind` is the number of later jobs that are waiting for that job."""

    job: EndpointJob
    behind: int


async def blocked_entities(scope: TenantScope, endpoint: Endpoint) -> list[BlockedEntity]:
    """Returns a sample of the entities that are blocked by a failed job, longest queue first."""
    [holders] = await scope.database.transact(
        ("endpoint_holders", {"name": endpoint.name, "batch_size": _SCAN_SIZE, "limit": MAX_RESULTS})
    )
    jobs = await find_jobs(scope, [row.id for row in holders])
    # A retry cannot unblock an entity that also has a dead letter.
    dead_keys = {job.entity_key for job in jobs if job.status == "dead"}
    jobs = [job for job in jobs if job.status == "dead" or job.entity_key not in dead_keys]
    [counts] = await scope.database.transact(
        ("count_behind", {"ids": [job.id for job in jobs], "cap": BLOCKED_JOBS_CAP})
    )
    behind = {row.id: row.jobs for row in counts}
    blocked = [BlockedEntity(job, behind[job.id]) for job in jobs if job.id in behind]
    return sorted(blocked, key=lambda entity: (-entity.behind, entity.job.id))


async def first_jobs_in_lane(scope: TenantScope, job: EndpointJob) -> list[EndpointJob]:
    """Returns the first unfinished jobs with the same endpoint and entity as `job`, in delivery order."""
    if job.entity_key is None:
        return []
    lane = {"destination": job.endpoint, "entity_key": job.entity_key, "limit": MAX_RESULTS}
    [rows] = await scope.database.transact(("lane_first_jobs", lane))
    return (await find_jobs(scope, [row.id for row in rows], by_position=True))[::-1]


async def is_still_sending(scope: TenantScope, endpoint: Endpoint) -> bool:
    """Returns whether a paused or disabled endpoint still has requests in progress."""
    if endpoint.state == "active":
        return False
    return bool((await list_jobs(scope, JobFilter(endpoint=endpoint.name, status="running"), limit=1)).jobs)
