"""Erases a tenant: its endpoints, its portal sessions, its timers, and its jobs as far as nobody else waits for them.

| job of the tenant                                   | what happens                              |
|-----------------------------------------------------|-------------------------------------------|
| of an endpoint, or discarded without a destination  | deleted with its attempts, unless it runs |
| of a configured destination, delivered or discarded | erased as by `relay job erase`            |
| of a configured destination, undelivered; unrouted  | kept and counted                          |

A job that is deleted or erased no longer has the tenant, so an erasure that was interrupted can start again. An
open transaction may commit further jobs, so the last step leaves a row in outbox.erasure, and a replica erases them.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial

from relay.database import orphaned_responses
from relay.database.bisect import apply_skipping_locked
from relay.database.row import Row
from relay.endpoints.scope import TenantScope, parse_id_cursor
from relay.engine.lanes import locking as lanes
from relay.model.delivery import MAX_ID
from relay.model.endpoints import is_endpoint

#: How many jobs one call scans, and how many of them one transaction changes.
SCAN_SIZE = 2_000
_BATCH_SIZE = 100
# How many batches of orphaned responses one call handles.
_CLEANUP_BATCHES = 10
_FINISHED = {"done", "discarded"}


@dataclass(frozen=True, slots=True)
class ErasedTenant:
    """What one step of an erasure did. Unless `cursor` is null, a further call with it continues.

    `kept` jobs are not delivered to a configured destination yet. `left` jobs or timers were running or locked. An
    erasure that starts again later, without a cursor, finds both. `timers` were deleted. `locked_responses` of the
    `left` jobs were deleted earlier, but their error responses are locked and may contain the tenant's data.
    """

    endpoints: int = 0
    deleted: int = 0
    erased: int = 0
    kept: int = 0
    left: int = 0
    cursor: str | None = None
    timers: int = 0
    locked_responses: int = 0

    def combine(self, step: "ErasedTenant") -> "ErasedTenant":
        """Returns the sums with the following step."""
        return ErasedTenant(
            self.endpoints + step.endpoints,
            self.deleted + step.deleted,
            self.erased + step.erased,
            self.kept + step.kept,
            self.left + step.left,
            step.cursor,
            self.timers + step.timers,
            self.locked_responses + step.locked_responses,
        )


async def erase_tenant(scope: TenantScope, *, cursor: str | None = None, dry_run: bool = False) -> ErasedTenant:
    """Deletes the tenant's endpoints and timers, and handles its next WIDTH jobs. With `dry_run` it only counts."""
    after = parse_id_cursor(cursor, 0)
    if dry_run:
        [found] = await scope.database.transact(("tenant_endpoints", {"tenant": scope.tenant, "name": None, "cap": 0}))
        endpoints = 0 if cursor else len(found)
    else:
        async with scope.transaction() as transaction:
            endpoints = len(await transaction.fetch("tenant_endpoints_delete", scope.parameters))
            await transaction.fetch("portal_revoke", {"tenant": scope.tenant})
            await scope.audit(transaction, "tenant erase", None, endpoints=endpoints, after=after)
    step = await _step(scope, after, dry_run=dry_run)
    if step.cursor is None and not dry_run:
        await _note(scope)
        step = step.combine(await _clear_orphaned_responses(scope))
    return ErasedTenant(endpoints).combine(step)


async def erase_remaining(scope: TenantScope, erased_at: datetime, cursor: str | None) -> ErasedTenant:
    """Erases the next jobs that the erasure of `erased_at` has left. Those of a new tenant with the same name stay."""
    return await _step(scope, parse_id_cursor(cursor, 0), erased_at=erased_at)


async def _step(
    scope: TenantScope, after: int, *, erased_at: datetime | None = None, dry_run: bool = False
) -> ErasedTenant:
    # The timers go before the first job, so one that fires meanwhile is found as a job.
    timers = ErasedTenant() if after else await _delete_timers(scope, erased_at, dry_run=dry_run)
    return timers.combine(await _erase_jobs(scope, after, erased_at, dry_run=dry_run))


async def _delete_timers(scope: TenantScope, erased_at: datetime | None, *, dry_run: bool) -> ErasedTenant:
    which, total = {"tenant": scope.tenant, "erased_at": erased_at}, 0
    while not dry_run:
        [(deleted,)] = await scope.database.fetch("tenant_timers_delete", {**which, "limit": SCAN_SIZE})
        total += deleted
        if deleted < SCAN_SIZE:
            break
    [(remaining,)] = await scope.database.fetch("tenant_timers", which)
    return ErasedTenant(timers=remaining) if dry_run else ErasedTenant(timers=total, left=remaining)


async def _note(scope: TenantScope) -> None:
    async with scope.database.transaction() as transaction:
        awaited = [row.id for row in await transaction.fetch("transactions", {})]
        await transaction.fetch("erasure_record", {"tenant": scope.tenant, "awaited": awaited})


async def _clear_orphaned_responses(scope: TenantScope) -> ErasedTenant:
    """Deleted jobs have no tenant, so this covers all of them. If it is unfinished, the cursor is past every job."""
    cleanup = await orphaned_responses.clear_all(scope.database, max_batches=_CLEANUP_BATCHES)
    cursor = None if cleanup.finished else str(MAX_ID)
    return ErasedTenant(left=cleanup.locked_jobs, cursor=cursor, locked_responses=cleanup.locked_jobs)


async def _erase_jobs(scope: TenantScope, after: int, erased_at: datetime | None, *, dry_run: bool) -> ErasedTenant:
    scan = {"tenant": scope.tenant, "after": after, "batch_size": SCAN_SIZE, "erased_at": erased_at}
    [scanned] = await scope.database.transact(("tenant_scan", scan))
    jobs = [job for job in scanned if not job.spared]
    own = [job for job in jobs if _is_own(job)]
    finished = [job for job in jobs if not _is_own(job) and job.status in _FINISHED]
    deleted, erased = sum(job.status != "running" for job in own), len(finished)
    if not dry_run:
        deleted = sum([len(await apply_skipping_locked(batch, partial(_delete, scope))) for batch in _batches(own)])
        erased = sum([len(await apply_skipping_locked(batch, partial(_erase, scope))) for batch in _batches(finished)])
    handled = len(own) + len(finished)
    following = str(scanned[-1].id) if len(scanned) == SCAN_SIZE else None
    return ErasedTenant(0, deleted, erased, len(jobs) - handled, handled - deleted - erased, following)


def _is_own(job: Row) -> bool:
    """Whether only the tenant had an interest in the job."""
    return bool(job.status == "discarded") if job.destination is None else is_endpoint(job.destination)


def _batches(jobs: Sequence[Row]) -> list[Sequence[Row]]:
    return [jobs[start : start + _BATCH_SIZE] for start in range(0, len(jobs), _BATCH_SIZE)]


async def _delete(scope: TenantScope, batch: Sequence[Row], *, wait_for_locks: bool) -> list[int]:
    touched = {(job.destination, job.entity_key) for job in batch if job.holds_lane and job.entity_key is not None}
    async with lanes.lock(scope.database, touched, wait_for_locks=wait_for_locks) as transaction:
        rows = await transaction.fetch("tenant_jobs_delete", {"tenant": scope.tenant, "ids": [job.id for job in batch]})
        await transaction.fetch("erase_attempts", {"ids": [row.id for row in rows]})
    return [row.id for row in rows]


async def _erase(scope: TenantScope, batch: Sequence[Row], *, wait_for_locks: bool) -> list[int]:
    """Erases jobs that are still finished. They are in no lane, so none is locked."""
    which = {"ids": [job.id for job in batch], "destinations": [job.destination for job in batch], "discard": False}
    async with scope.database.transaction(wait_for_locks=wait_for_locks) as transaction:
        ids = [row.id for row in await transaction.fetch("erase", {**scope.parameters, **which})]
        await transaction.fetch("erase_attempts", {"ids": ids})
        await transaction.fetch("tenant_jobs_anonymize", {"ids": ids})
    return ids
