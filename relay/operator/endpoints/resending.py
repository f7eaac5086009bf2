"""Resends the jobs of a tenant's endpoints, and skips a failed job that blocks its entity.

A resend is a redrive. The job keeps its idempotency key. It is sent with `Relay-Redrive: true` if it was delivered
before, or if it no longer blocked its entity. An undelivered job is sent after a newer job only with `force`.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import cast

from relay.database.connection.pool import Transaction
from relay.database.schema.endpoints import translate_endpoint_errors
from relay.database.wake import notify_replicas
from relay.endpoints.scope import TenantScope, is_endpoint_name, no_such_endpoint, parse_id_cursor
from relay.engine.lanes import locking as lanes
from relay.engine.lanes.overtaking import OrderGuard, guard_order
from relay.engine.resend import store as resends
from relay.errors import NotFoundError, RelayError
from relay.operator.bulk.redrive import redrive_jobs
from relay.operator.endpoints import quota
from relay.operator.endpoints.history import EndpointJob, find_job, resolve_time
from relay.operator.endpoints.resend_choice import plan_jobs
from relay.operator.endpoints.resend_warnings import ResendWarning

#: One bulk resend requeues at most MAX_JOBS jobs, and scans at most SCAN_SIZE dead jobs to find them.
MAX_JOBS = 500
SCAN_SIZE = 10_000


class OvertakenError(RelayError):
    """An undelivered job was not resent, because it could arrive after a newer job of its entity."""

    def __init__(self) -> None:
        super().__init__(
            "a newer job of the same entity may already have been delivered; "
            "to send this job anyway, pass --force (in the API, `force`)"
        )


@dataclass(frozen=True, slots=True)
class Resent:
    """The number of jobs requeued. If `cursor` is not null, pass it in another call to continue.

    Only a resend of delivered jobs sets `warnings` and `history_start`. `history_start` is the time from which all
    delivered jobs are retained, or null if retention has deleted none.

    `skipped` jobs were not requeued, because they could arrive after a newer job of their entity.

    Only a dry run sets the last three fields. `later_jobs` of the `resent` jobs are not selected, but follow a selected
    job of their entity. `needs_choice` is true if the resend requires `with_later` or `force`. `more` is true if the
    dry run stopped counting.
    """

    resent: int
    cursor: str | None
    warnings: list[ResendWarning] = field(default_factory=list)
    history_start: datetime | None = None
    skipped: int = 0
    later_jobs: int = 0
    needs_choice: bool = False
    more: bool = False


async def resend(scope: TenantScope, job_id: int, *, with_later: bool = False, force: bool = False) -> EndpointJob:
    """Requeues a dead, delivered, filtered or expired job. See `plan_jobs` for a delivered job's later jobs.

    Raises NotFoundError, QuotaExceededError, OvertakenError, or RelayError if the job cannot be sent again.
    """
    job = await find_job(scope, job_id)
    if job.status in {"pending", "blocked", "running"}:
        raise RelayError(f"the job is {job.status}, so it will be sent without a resend")
    async with guard_order(scope.database) as guard, scope.transaction() as transaction:
        try:
            await scope.lock_endpoint(transaction, job.endpoint)
        except NotFoundError:
            raise RelayError("the job's endpoint was deleted, so it cannot be sent again") from None
        if job.topic not in {row.name for row in await transaction.fetch("catalogue", {})}:
            raise RelayError("the job's topic is no longer in the catalog, so it cannot be sent again")
        plans = await plan_jobs(transaction, [job_id], with_later=with_later, force=force)
        if not (plans or force) and (await _check_order(transaction, [job_id])).get(job_id):
            raise OvertakenError
        await quota.consume(scope, transaction, "resend", plans[0].jobs if plans else 1)
        if plans:
            is_resent = job_id in await resends.start(transaction, plans, exact=force, actor=scope.actor, why=scope.why)
        else:
            is_resent = await redrive(scope, transaction, [job_id], None if force else guard) > 0
        if not is_resent:
            raise RelayError("the job was skipped or erased, or has just been resent; nothing was changed")
    if guard.overtaken:
        raise OvertakenError
    await notify_replicas(scope.database, [job.endpoint])
    return await find_job(scope, job_id)


async def resend_dead(
    scope: TenantScope, name: str, *, since: datetime | timedelta, cursor: str | None = None, force: bool = False
) -> Resent:
    """Requeues up to MAX_JOBS of an endpoint's dead jobs that died at or after `since`, by position.

    Raises NotFoundError, InvalidFieldError or QuotaExceededError.
    """
    if not is_endpoint_name(name):
        raise no_such_endpoint()
    scan = {
        "tenant": scope.tenant,
        "name": name,
        "since": await resolve_time(scope, since),
        "after": parse_id_cursor(cursor, 0),
        "batch_size": SCAN_SIZE,
        "limit": MAX_JOBS + 1,
    }
    [(ids, positions, last_scanned)] = await scope.database.fetch("endpoint_dead_scan", scan)
    end = positions[MAX_JOBS - 1] if len(ids) > MAX_JOBS else last_scanned
    return await resend_undelivered(scope, name, dict(zip(ids[:MAX_JOBS], positions, strict=False)), end, force=force)


async def resend_undelivered(
    scope: TenantScope, name: str, positions: Mapping[int, int], end: int | None, *, force: bool
) -> Resent:
    """Requeues an endpoint's dead or discarded jobs as far as the quota allows. `end` is the cursor that follows them.

    `positions` maps the jobs' ids to their positions. Unless `force` is true, skips the jobs that could arrive after a
    newer job of their entity.
    """
    async with guard_order(scope.database) as guard, scope.transaction() as transaction:
        await scope.lock_endpoint(transaction, name)
        is_overtaken = await _check_order(transaction, list(positions))
        wanted = [job_id for job_id in is_overtaken if force or not is_overtaken[job_id]]
        granted = await quota.consume(scope, transaction, "resend", len(wanted)) if wanted else 0
        resent = await redrive(scope, transaction, wanted[:granted], None if force else guard) if wanted else 0
    if resent:
        await notify_replicas(scope.database, [name])
    resent -= len(guard.overtaken)
    cursor = positions[wanted[granted - 1]] if granted < len(wanted) else end
    examined = sum(cursor is None or positions[job_id] <= cursor for job_id in is_overtaken)
    return Resent(resent, str(cursor) if cursor else None, skipped=examined - resent)


async def sort_by_position(scope: TenantScope, ids: Collection[int]) -> list[int]:
    """Returns the ids of one endpoint's jobs in delivery order. The caller must check that they are the tenant's."""
    return [row.id for row in await scope.database.fetch("job_summaries", {"ids": list(ids), "max_ages_s": None})]


async def _check_order(transaction: Transaction, ids: list[int]) -> dict[int, bool]:
    """Returns whether each job that is still dead or discarded could arrive after a newer job, in delivery order."""
    rows = await transaction.fetch("job_summaries", {"ids": ids, "max_ages_s": None}) if ids else []
    return {row.id: row.overtaken for row in rows if row.status in {"dead", "discarded"}}


async def earliest_dead_at(scope: TenantScope, name: str) -> datetime | None:
    """Returns when the endpoint's earliest dead job died, for use as the `since` of `resend_dead`.

    Only the first SCAN_SIZE dead jobs are examined. The caller must check that the tenant owns the endpoint.
    """
    [(died_at,)] = await scope.database.fetch("endpoint_earliest_dead", {"name": name, "batch_size": SCAN_SIZE})
    return cast("datetime | None", died_at)


async def skip(scope: TenantScope, job_id: int) -> EndpointJob:
    """Discards a failed job that blocks its entity, so that later jobs can be sent. A skipped job cannot be resent.

    Raises NotFoundError, or RelayError if the job does not block its entity.
    """
    job = await find_job(scope, job_id)
    if not job.blocks or job.entity_key is None:
        raise RelayError(f"the job is {job.status}, and only a failed job that blocks its entity can be skipped")
    selection = {"ids": [job_id], "destinations": [job.endpoint], "statuses": ["dead", "pending"]}
    with translate_endpoint_errors():
        async with lanes.lock(scope.database, {(job.endpoint, job.entity_key)}) as transaction:
            if not await transaction.fetch("discard", {**scope.parameters, **selection, "verb": "discard"}):
                raise RelayError("the job has just been started or finished; nothing was changed")
    return await find_job(scope, job_id)


async def redrive(scope: TenantScope, transaction: Transaction, ids: list[int], guard: OrderGuard | None) -> int:
    """Requeues jobs and returns their number. The caller must check that they are the tenant's, and consume quota."""
    return len(await redrive_jobs(transaction, {**scope.parameters, "ids": ids, "delivered": False}, guard))
