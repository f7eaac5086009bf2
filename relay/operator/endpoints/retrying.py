"""Ends the waits of an endpoint or of one job, after the tenant has repaired its receiver.

A retry cannot multiply the requests to a third party. It brings attempts forward and adds none, except one probe. And
each retry that ends a wait counts as a test against the tenant's allowance.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from relay.database.connection.pool import Database, Transaction
from relay.database.statements import Parameters
from relay.database.wake import notify_replicas
from relay.endpoints import bulk_retry
from relay.endpoints.scope import TenantScope
from relay.errors import NotFoundError, QuotaExceededError, RelayError
from relay.operator.endpoints import quota
from relay.operator.endpoints.history import EndpointJob, find_job
from relay.operator.endpoints.waiting import first_jobs_in_lane


@dataclass(frozen=True, slots=True)
class Retried:
    """How many jobs were made due. With `more`, a replica continues with any others.

    `probe` says that the endpoint waited for its next probe, which is now due.
    """

    retried: int
    more: bool
    probe: bool


class RetryWaits(NamedTuple):
    """Whether jobs of an endpoint wait for their own `backoff`, and whether they wait for its next `probe`."""

    backoff: bool = False
    probe: bool = False


async def find_waits(scope: TenantScope, name: str) -> RetryWaits:
    """Returns the waits that a retry of the endpoint would end."""
    [rows] = await scope.database.transact(("endpoint_waits", _waits_parameters(scope, name)))
    return rows[0].into(RetryWaits) if rows else RetryWaits()


def _waits_parameters(scope: TenantScope, name: str) -> Parameters:
    return {"tenant": scope.tenant, "name": name, "batch_size": bulk_retry.BATCH_SIZE}


async def ids_in_backoff(source: Database | Transaction, jobs: Sequence[EndpointJob]) -> list[int]:
    """Returns the ids of the jobs that have failed and whose planned attempt is not yet due."""
    ids = [job.id for job in jobs if job.attempts and job.due_at]
    rows = await source.fetch("job_summaries", {"ids": ids, "max_ages_s": None}) if ids else []
    return [row.id for row in rows if row.retry_at]


async def retry_endpoint(scope: TenantScope, name: str) -> Retried:
    """Makes all jobs of an endpoint due that wait after a failure, and its next probe.

    Raises NotFoundError, QuotaExceededError, or RelayError if the endpoint gets no requests.
    """
    async with scope.transaction() as transaction:
        await _lock_active(scope, transaction, name)
        found = await _waits(scope, transaction, name)
        if not any(found):
            return Retried(0, more=False, probe=False)
        await _begin(scope, transaction, name, probe=found.probe)
        batch = await _end_backoff(scope, transaction, name)
    await notify_replicas(scope.database, [name])
    return Retried(batch.retried, more=batch.next_scan is not None, probe=found.probe)


async def retry_job(scope: TenantScope, job_id: int) -> EndpointJob:
    """Ends the waits that delay a job: its own, that of the first job of its entity, and that of its endpoint.

    Changes nothing if there is none. Raises NotFoundError, QuotaExceededError, or RelayError if a retry cannot help.
    """
    job = await find_job(scope, job_id)
    if job.finished_at is not None:
        raise RelayError(f"the job is {job.status}, so it is not waiting for a retry; resend it instead")
    first = [*await first_jobs_in_lane(scope, job), job][0]
    if first.status == "dead":
        raise RelayError(
            f"the job is blocked by job {first.id} of the same entity, which is dead; resend or skip that job"
        )
    async with scope.transaction() as transaction:
        try:
            await _lock_active(scope, transaction, job.endpoint)
        except NotFoundError:
            raise RelayError("the job's endpoint was deleted, so it cannot be retried") from None
        ids = await ids_in_backoff(transaction, [first, job])
        probe = (await _waits(scope, transaction, job.endpoint)).probe
        if ids or probe:
            await _begin(scope, transaction, job.endpoint, probe=probe, job=job.id)
            await bulk_retry.retry_jobs(transaction, ids, actor=scope.actor, why=scope.why)
    await notify_replicas(scope.database, [job.endpoint])
    return await find_job(scope, job_id)


async def retry_after_change(scope: TenantScope, transaction: Transaction, name: str, *, charged: bool) -> bool:
    """Ends the backoff of jobs that failed at another URL or with other headers. Beyond the allowance, it stays.

    The change may have been `counted` already, for its probe. Returns False if a backoff or a planned probe stays.
    """
    found = await _waits(scope, transaction, name)
    if not found.backoff:
        return not found.probe
    if not charged:
        try:
            await quota.consume(scope, transaction, "test")
        except QuotaExceededError:
            return False
    await _end_backoff(scope, transaction, name)
    return True


async def _lock_active(scope: TenantScope, transaction: Transaction, name: str) -> None:
    row = await scope.lock_endpoint(transaction, name)
    if row.state != "active":
        remedy = "resumed" if row.state == "paused" else "enabled"
        raise RelayError(f"the endpoint is {row.state}, so nothing is retried until it is {remedy}")
    if row.fault:
        raise RelayError(f"the endpoint cannot receive requests until this error is fixed: {row.fault}")


async def _waits(scope: TenantScope, transaction: Transaction, name: str) -> RetryWaits:
    [row] = await transaction.fetch("endpoint_waits", _waits_parameters(scope, name))
    return row.into(RetryWaits)


async def _begin(scope: TenantScope, transaction: Transaction, name: str, *, probe: bool, **detail: object) -> None:
    """Counts and records a retry. With `probe`, the endpoint's next one becomes due."""
    try:
        await quota.consume(scope, transaction, "test")
    except QuotaExceededError as error:
        raise QuotaExceededError(f"a retry counts as a test, and {error}", retry_after_s=error.retry_after_s) from None
    await scope.audit(transaction, "endpoint retry", name, **detail)
    if probe:
        await transaction.fetch("endpoint_probe_now", {"name": name})


async def _end_backoff(scope: TenantScope, transaction: Transaction, name: str) -> bulk_retry.RetryBatch:
    """Retries the first batch of jobs, and leaves the others to a replica."""
    [(now,)] = await transaction.fetch("now", {})
    batch = await bulk_retry.retry_batch(transaction, bulk_retry.RetryScan(name, now), actor=scope.actor, why=scope.why)
    if batch.next_scan is not None:
        await transaction.fetch("endpoint_chore_retry", {"names": [name]})
    return batch
