"""Retries an endpoint's jobs, or a single job, immediately, for use after the tenant has fixed its receiver.

A job can be waiting for its own backoff, or for the next probe (the test request that a failing endpoint gets
periodically). A retry ends both waits.

Retries cannot be used to flood a third party. They only move scheduled attempts earlier, and add at most one probe.
Each retry that ends a wait also counts as a test against the tenant's quota.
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
    """The result of retrying an endpoint. `retried` is the number of jobs that were made due.

    If `more` is true, a replica retries any remaining jobs in the background. `probe` is true if the endpoint was
    waiting for its next probe, which is now due.
    """

    retried: int
    more: bool
    probe: bool


class RetryWaits(NamedTuple):
    """What an endpoint's jobs are waiting for: their own retry `backoff`, the endpoint's next `probe`, or both."""

    backoff: bool = False
    probe: bool = False


async def find_waits(scope: TenantScope, name: str) -> RetryWaits:
    """Returns whether the endpoint's jobs are waiting for a backoff or a probe, which a retry would cut short."""
    [rows] = await scope.database.transact(("endpoint_waits", _waits_parameters(scope, name)))
    return rows[0].into(RetryWaits) if rows else RetryWaits()


def _waits_parameters(scope: TenantScope, name: str) -> Parameters:
    return {"tenant": scope.tenant, "name": name, "batch_size": bulk_retry.BATCH_SIZE}


async def ids_in_backoff(source: Database | Transaction, jobs: Sequence[EndpointJob]) -> list[int]:
    """Returns the ids of the jobs that have failed and whose next scheduled attempt is still in the future."""
    ids = [job.id for job in jobs if job.attempts and job.due_at]
    rows = await source.fetch("job_summaries", {"ids": ids, "max_ages_s": None}) if ids else []
    return [row.id for row in rows if row.retry_at]


async def retry_endpoint(scope: TenantScope, name: str) -> Retried:
    """Makes an endpoint's next probe, and all its jobs that are in backoff, due immediately.

    Raises NotFoundError, QuotaExceededError, or RelayError if the endpoint is paused, disabled or misconfigured.
    """
    async with scope.transaction() as transaction:
        await _lock_active(scope, transaction, name)
        waits = await _fetch_waits(scope, transaction, name)
        if not any(waits):
            return Retried(0, more=False, probe=False)
        await _start_retry(scope, transaction, name, probe=waits.probe)
        batch = await _end_backoff(scope, transaction, name)
    await notify_replicas(scope.database, [name])
    return Retried(batch.retried, more=batch.next_scan is not None, probe=waits.probe)


async def retry_job(scope: TenantScope, job_id: int) -> EndpointJob:
    """Retries a job immediately, by ending every wait that delays it.

    The waits are the job's own backoff, the backoff of its entity's first unfinished job, and the wait for the
    endpoint's next probe. Does nothing if none applies. Raises NotFoundError, QuotaExceededError, or RelayError if a
    retry cannot help.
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
        probe = (await _fetch_waits(scope, transaction, job.endpoint)).probe
        if ids or probe:
            await _start_retry(scope, transaction, job.endpoint, probe=probe, job=job.id)
            await bulk_retry.retry_jobs(transaction, ids, actor=scope.actor, why=scope.why)
    await notify_replicas(scope.database, [job.endpoint])
    return await find_job(scope, job_id)


async def retry_after_change(scope: TenantScope, transaction: Transaction, name: str, *, charged: bool) -> bool:
    """Retries the jobs in backoff after an endpoint's URL or headers changed, if the tenant's quota allows.

    `charged` is true if the change has already used a unit of the quota, for the test request (probe) that it
    triggered. Returns False if jobs still have to wait for their backoff or for a scheduled probe.
    """
    waits = await _fetch_waits(scope, transaction, name)
    if not waits.backoff:
        return not waits.probe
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


async def _fetch_waits(scope: TenantScope, transaction: Transaction, name: str) -> RetryWaits:
    [row] = await transaction.fetch("endpoint_waits", _waits_parameters(scope, name))
    return row.into(RetryWaits)


async def _start_retry(
    scope: TenantScope, transaction: Transaction, name: str, *, probe: bool, **detail: object
) -> None:
    """Counts a retry against the tenant's test quota, and writes an audit log entry.

    If `probe` is true, the failing endpoint's next test request also becomes due immediately.
    """
    try:
        await quota.consume(scope, transaction, "test")
    except QuotaExceededError as error:
        raise QuotaExceededError(f"a retry counts as a test, and {error}", retry_after_s=error.retry_after_s) from None
    await scope.audit(transaction, "endpoint retry", name, **detail)
    if probe:
        await transaction.fetch("endpoint_probe_now", {"name": name})


async def _end_backoff(scope: TenantScope, transaction: Transaction, name: str) -> bulk_retry.RetryBatch:
    """Retries the first batch of jobs, and queues a maintenance task so that a replica retries the rest."""
    [(now,)] = await transaction.fetch("now", {})
    batch = await bulk_retry.retry_batch(transaction, bulk_retry.RetryScan(name, now), actor=scope.actor, why=scope.why)
    if batch.next_scan is not None:
        await transaction.fetch("endpoint_chore_retry", {"names": [name]})
    return batch
