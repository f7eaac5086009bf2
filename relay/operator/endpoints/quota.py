"""Limits a tenant's tests, retries and resends over all replicas, so that it cannot aim the relay at a third party."""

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
    """Returns how many of `wanted` the tenant may start. They count if the transaction commits.

    Raises QuotaExceededError if it may start none.
    """
    most = scope.policy.tests_per_hour if kind == "test" else scope.policy.resends_per_hour
    parameters = {"tenant": scope.tenant, "kind": kind, "wanted": wanted, "period_s": _PERIOD_S}
    [(used_before, left_s)] = await transaction.fetch("quota_consume", parameters)
    if used_before >= most:
        sentence = f"a tenant is limited to {pluralize(most, kind)} per hour; try again in {format_duration(left_s)}"
        raise QuotaExceededError(sentence, retry_after_s=left_s)
    return int(min(wanted, most - used_before))


async def charge_probe(scope: TenantScope, transaction: Transaction, before: Row, *, active: bool) -> bool:
    """Charges a probe that a change has made due to the allowance for tests. If none is left, the probe is put off.

    `before` is the row of `TenantScope.lock`. An endpoint that is not `active` after the change keeps its planned probe,
    which is counted when the endpoint is resumed. Returns whether a probe was granted and counted.
    """
    # After a 410 the endpoint is disabled without being probing, and its job is due again at once.
    given_up = before.state == "disabled" and before.state_by == "relay" and before.failing_since is not None
    if not (before.probing or given_up):
        return False
    later = {"name": before.name, "probe_at": before.probe_at, "wait_s": None}
    if not active:
        await transaction.fetch("endpoint_probe_later", later)
    elif before.state != "active" or before.probe_at is not None:
        try:
            await consume(scope, transaction, "test")
        except QuotaExceededError as error:
            wait_s = min(error.retry_after_s, scope.policy.probe_cap_s)
            await transaction.fetch("endpoint_probe_later", {**later, "wait_s": wait_s})
        else:
            return True
    return False
