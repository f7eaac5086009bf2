"""Counts the recent successes and failures of each endpoint of a tenant."""

from dataclasses import dataclass
from datetime import datetime

from relay.endpoints.scope import TenantScope

#: The tenant's newest SCAN_SIZE jobs are scanned. Of those, the newest JOBS_PER_ENDPOINT are counted per endpoint.
JOBS_PER_ENDPOINT = 100
SCAN_SIZE = 2_000


@dataclass(frozen=True, slots=True)
class RecentOutcomes:
    """The outcomes of an endpoint's newest 100 jobs, taken from its tenant's newest 2,000 jobs.

    Unfinished jobs count as `retrying` if they have used an attempt, and otherwise as `waiting`. Discarded jobs are
    excluded. `delivered_at` is the time of the most recent delivery among the counted jobs.
    """

    endpoint: str
    delivered: int
    dead: int
    retrying: int
    waiting: int
    delivered_at: datetime | None


@dataclass(frozen=True, slots=True)
class TenantOutcomes:
    """The recent outcomes of each of a tenant's endpoints, oldest endpoint first."""

    outcomes: list[RecentOutcomes]


async def recent_outcomes(scope: TenantScope) -> TenantOutcomes:
    """Counts the recent job outcomes of each of the tenant's endpoints."""
    [rows] = await scope.database.transact(
        ("tenant_outcomes", {"tenant": scope.tenant, "batch_size": SCAN_SIZE, "limit": JOBS_PER_ENDPOINT})
    )
    return TenantOutcomes([row.into(RecentOutcomes) for row in rows])
