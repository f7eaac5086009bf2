"""Hourly quotas for a tenant's tests, retries and resends, shared by all replicas.

The quotas prevent a tenant from using the relay to flood a third party with requests.
"""

from typing import Literal

from relay.database.connection.pool import Transaction
from relay.database.row import Row
from relay.endpoints.scope import TenantScope
from relay.errors import QuotaExceededError
from relay.text.counts import pluralize
from relay.text.times import format_duration

_PERIOD_S = 3_600.0


async def consume(
    scope: TenantScope, transaction: Transaction, kind: Literal["test", "resend"], wanted: int = 1
) -> int:
    """Consumes up to `wanted` units of the tenant's hourly quota, and returns the number granted.

    The usage is recorded only if the transaction commits. Raises QuotaExceededError if the quota is used up.
    """
    limit = scope.policy.tests_per_hour if kind == "test" else scope.policy.resends_per_hour
    parameters = {"tenant": scope.tenant, "kind": kind, "wanted": wanted, "period_s": _PERIOD_S}
    [(used_before, left_s)] = await transaction.fetch("quota_consume", parameters)
    if used_before >= limit:
        message = f"a tenant is limited to {pluralize(limit, kind)} per hour; try again in {format_duration(left_s)}"
        raise QuotaExceededError(message, retry_after_s=left_s)
    return int(min(wanted, limit - used_before))


async def remaining_resends(scope: TenantScope) -> tuple[int, float]:
    """Returns the number of jobs that the tenant can still resend, and the seconds until the quota resets."""
    rows = await scope.database.fetch("quota_usage", {"tenant": scope.tenant, "kind": "resend"})
    used, left_s = rows[0] if rows else (0, _PERIOD_S)
    return max(0, scope.policy.resends_per_hour - used), left_s


async def charge_probe(scope: TenantScope, transaction: Transaction, before: Row, *, active: bool) -> bool:
    """Counts one use of the test quota for the probe (test request) that updating a failing endpoint triggers.

    Returns whether a probe was allowed and counted. If the quota is used up, the probe is postponed.

    `before` is the endpoint's row before the update, from `TenantScope.lock_endpoint`. `active` is whether the endpoint
    is active after the update. An inactive endpoint keeps its scheduled probe time, and its probe is counted when it is
    resumed.
    """
    # A 410 response disables an endpoint without setting `probing`, and leaves the job due. Enabling the endpoint
    # sends that job immediately, so that request counts against the quota like a probe.
    disabled_by_relay = before.state == "disabled" and before.state_by == "relay" and before.failing_since is not None
    if not (before.probing or disabled_by_relay):
        return False
    postponement = {"name": before.name, "probe_at": before.probe_at, "wait_s": None}
    if not active:
        await transaction.fetch("endpoint_probe_later", postponement)
    elif before.state != "active" or before.probe_at is not None:
        try:
            await consume(scope, transaction, "test")
        except QuotaExceededError as error:
            wait_s = min(error.retry_after_s, scope.policy.probe_cap_s)
            await transaction.fetch("endpoint_probe_later", {**postponement, "wait_s": wait_s})
        else:
            return True
    return False
