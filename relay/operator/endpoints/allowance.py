"""Limits the tests and resends of a tenant over all replicas, so that it cannot aim the relay at a third party."""

from typing import Literal

from relay.database.connection.pool import Transaction
from relay.errors import AllowanceError
from relay.operator.endpoints.scope import Scope
from relay.rules.text import counted
from relay.rules.times import duration

_PERIOD_S = 3_600.0


async def take(scope: Scope, transaction: Transaction, kind: Literal["test", "resend"], wanted: int = 1) -> int:
    """Returns how many of `wanted` the tenant may start. They count if the transaction commits.

    Raises AllowanceError if it may start none.
    """
    most = scope.policy.tests_per_hour if kind == "test" else scope.policy.resends_per_hour
    parameters = {"tenant": scope.tenant, "kind": kind, "wanted": wanted, "period_s": _PERIOD_S}
    [(used_before, left_s)] = await transaction.fetch("allowance_take", parameters)
    if used_before >= most:
        sentence = f"a tenant may start {counted(most, kind)} an hour; try again in {duration(left_s)}"
        raise AllowanceError(sentence, retry_after_s=left_s)
    return int(min(wanted, most - used_before))
