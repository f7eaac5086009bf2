"""Sends jobs of a tenant's endpoints again, and skips a job that blocks its entity.

A resend is a redrive with `force`. The job keeps its idempotency key, and has `Relay-Redrive: true` if it was delivered
before, or if later jobs of its entity may have been.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import cast

from relay.database.connection.pool import Transaction
from relay.database.schema.endpoints import translate_endpoint_errors
from relay.database.wake import notify_replicas
from relay.endpoints.scope import TenantScope, parse_id_cursor
from relay.engine.lanes import locking as lanes
from relay.errors import NotFoundError, RelayError
from relay.operator.endpoints import quota
from relay.operator.endpoints.history import EndpointJob, find_job, resolve_time

#: How many jobs one bulk resend makes due, and how many dead jobs it scans for them.
MAX_JOBS = 500
SCAN_SIZE = 10_000


@dataclass(frozen=True, slots=True)
class Resent:
    """How many jobs were made due. Unless `cursor` is null, a further call with it continues."""

    resent: int
    cursor: str | None


async def resend(scope: TenantScope, job_id: int) -> EndpointJob:
    """Makes a dead, delivered, filtered or expired job due again.

    Raises NotFoundError, QuotaExceededError, or RelayError if the job cannot be sent again.
    """
    job = await find_job(scope, job_id)
    if job.status in {"pending", "blocked", "running"}:
        raise RelayError(f"the job is {job.status}, so it will be sent without a resend")
    async with scope.transaction() as transaction:
        try:
            await scope.lock_endpoint(transaction, job.endpoint)
        except NotFoundError:
            raise RelayError("the job's endpoint was deleted, so it cannot be sent again") from None
        if job.topic not in {row.name for row in await transaction.fetch("catalogue", {})}:
            raise RelayError("the job's topic is no longer in the catalog, so it cannot be sent again")
        await quota.consume(scope, transaction, "resend")
        if not await _redrive(scope, transaction, [job_id], delivered=True):
            raise RelayError("the job was skipped or erased, or has just been resent; nothing was changed")
    await notify_replicas(scope.database, [job.endpoint])
    return await find_job(scope, job_id)


async def resend_dead(
    scope: TenantScope, name: str, *, since: datetime | timedelta, cursor: str | None = None
) -> Resent:
    """Makes at most MOST jobs of an endpoint due again that have died since a time, in the order of their ids.

    Raises NotFoundError, InvalidFieldError or QuotaExceededError.
    """
    died_since = await resolve_time(scope, since)
    async with scope.transaction() as transaction:
        await scope.lock_endpoint(transaction, name)
        scan = {
            "name": name,
            "since": died_since,
            "after": parse_id_cursor(cursor, 0),
            "batch_size": SCAN_SIZE,
            "limit": MAX_JOBS + 1,
        }
        [(ids, last_scanned)] = await transaction.fetch("endpoint_dead_scan", {"tenant": scope.tenant, **scan})
        granted = await quota.consume(scope, transaction, "resend", min(len(ids), MAX_JOBS)) if ids else 0
        resent = await _redrive(scope, transaction, ids[:granted], delivered=False) if ids else 0
    if resent:
        await notify_replicas(scope.database, [name])
    following = ids[granted - 1] if granted < len(ids) else last_scanned
    return Resent(resent, following and str(following))


async def earliest_dead_at(scope: TenantScope, name: str) -> datetime | None:
    """Returns the time from which `resend_dead` reaches the dead jobs of an endpoint that the tenant owns."""
    [(at,)] = await scope.database.fetch("endpoint_earliest_dead", {"name": name, "batch_size": SCAN_SIZE})
    return cast("datetime | None", at)


async def skip(scope: TenantScope, job_id: int) -> EndpointJob:
    """Discards a job that has failed and blocks its entity, so that the later jobs are sent. It cannot be resent.

    Raises NotFoundError, or RelayError for any other job.
    """
    job = await find_job(scope, job_id)
    if not job.blocks or job.entity_key is None:
        raise RelayError(f"the job is {job.status}, and only a failed job that blocks its entity can be skipped")
    which = {"ids": [job_id], "destinations": [job.endpoint], "statuses": ["dead", "pending"]}
    with translate_endpoint_errors():
        async with lanes.lock(scope.database, {(job.endpoint, job.entity_key)}) as transaction:
            if not await transaction.fetch("discard", {**scope.parameters, **which, "verb": "discard"}):
                raise RelayError("the job has just been started or finished; nothing was changed")
    return await find_job(scope, job_id)


async def _redrive(scope: TenantScope, transaction: Transaction, ids: list[int], *, delivered: bool) -> int:
    rows = await transaction.fetch("redrive", {**scope.parameters, "ids": ids, "force": True, "delivered": delivered})
    return len(rows)
