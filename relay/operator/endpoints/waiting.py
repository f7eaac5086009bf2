"""Shows which entities of an endpoint wait, and behind which job."""

from typing import NamedTuple

from relay.endpoints.scope import TenantScope
from relay.operator.endpoints.history import EndpointJob, find_jobs
from relay.operator.endpoints.viewing import Endpoint

#: How many entities or jobs are returned, and where counting the jobs behind one stops.
MAX_RESULTS = 10
BLOCKED_JOBS_CAP = 100
_WIDTH = 100


class BlockedEntity(NamedTuple):
    """A failed job, and how many later jobs of its entity wait `behind` it."""

    job: EndpointJob
    behind: int


async def blocked_entities(scope: TenantScope, endpoint: Endpoint) -> list[BlockedEntity]:
    """Returns some of the entities that a failed job holds back, those with the most waiting jobs first."""
    [holders] = await scope.database.transact(
        ("endpoint_holders", {"name": endpoint.name, "batch_size": _WIDTH, "limit": MAX_RESULTS})
    )
    jobs = await find_jobs(scope, [row.id for row in holders])
    [counts] = await scope.database.transact(
        ("count_behind", {"ids": [job.id for job in jobs], "cap": BLOCKED_JOBS_CAP})
    )
    behind = {row.id: row.jobs for row in counts}
    held = [BlockedEntity(job, behind[job.id]) for job in jobs if job.id in behind]
    return sorted(held, key=lambda each: (-each.behind, each.job.id))


async def first_jobs_in_lane(scope: TenantScope, job: EndpointJob) -> list[EndpointJob]:
    """Returns the first unfinished jobs of a job's entity at its endpoint, in the order in which they are sent."""
    if job.entity_key is None:
        return []
    lane = {"name": job.endpoint, "entity_key": job.entity_key, "limit": MAX_RESULTS}
    [rows] = await scope.database.transact(("lane_first_jobs", lane))
    return (await find_jobs(scope, [row.id for row in rows]))[::-1]
