"""Counts the recent successes and failures of each endpoint of a tenant."""

from dataclasses import dataclass
from datetime import datetime

from relay.endpoints.scope import TenantScope

#: How many jobs of an endpoint are counted, and how many of the tenant are scanned for them.
JOBS_PER_ENDPOINT = 100
SCAN_SIZE = 2_000


@dataclass(frozen=True, slots=True)
class RecentOutcomes:
    """What has become of the newest 100 jobs of an endpoint, among the newest 2,000 of its tenant.

    A job that is `retrying` has used an attempt, and one that is `waiting` has not. Discarded jobs are left out.
    `delivered_at` is the time of the latest delivery among them.
    """

    endpoint: str
    delivered: int
    dead: int
    retrying: int
    waiting: int
    delivered_at: datetime | None


@dataclass(frozen=True, slots=True)
class TenantOutcomes:
    """The outcomes at each endpoint of a tenant, the oldest endpoint first."""

    outcomes: list[RecentOutcomes]


async def recent_outcomes(scope: TenantScope) -> TenantOutcomes:
    """Returns the outcomes at all endpoints of the tenant."""
    [rows] = await scope.database.transact(
        ("tenant_outcomes", {"tenant": scope.tenant, "batch_size": SCAN_SIZE, "limit": JOBS_PER_ENDPOINT})
    )
    return TenantOutcomes([row.into(RecentOutcomes) for row in rows])
