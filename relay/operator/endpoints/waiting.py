"""Shows which entities of an endpoint wait, and behind which job."""

from typing import NamedTuple

from relay.endpoints.scope import Scope
from relay.operator.endpoints.history import EndpointJob, find_jobs
from relay.operator.endpoints.viewing import Endpoint

#: How many entities or jobs are returned, and where counting the jobs behind one stops.
MOST = 10
BEHIND_CAP = 100
_WIDTH = 100


class HeldEntity(NamedTuple):
    """A failed job, and how many later jobs of its entity wait `behind` it."""

    job: EndpointJob
    behind: int


async def held_entities(scope: Scope, endpoint: Endpoint) -> list[HeldEntity]:
    """Returns some of the entities that a failed job holds back, those with the most waiting jobs first."""
    [holders] = await scope.database.transact(
        ("endpoint_holders", {"name": endpoint.name, "width": _WIDTH, "most": MOST})
    )
    jobs = await find_jobs(scope, [row.id for row in holders])
    [counts] = await scope.database.transact(("behind", {"ids": [job.id for job in jobs], "cap": BEHIND_CAP}))
    behind = {row.id: row.jobs for row in counts}
    held = [HeldEntity(job, behind[job.id]) for job in jobs if job.id in behind]
    return sorted(held, key=lambda each: (-each.behind, each.job.id))


async def front_of_lane(scope: Scope, job: EndpointJob) -> list[EndpointJob]:
    """Returns the first unfinished jobs of a job's entity at its endpoint, in the order in which they are sent."""
    if job.entity_key is None:
        return []
    lane = {"name": job.endpoint, "entity_key": job.entity_key, "most": MOST}
    [rows] = await scope.database.transact(("lane_front", lane))
    return (await find_jobs(scope, [row.id for row in rows]))[::-1]
