"""Deletes finished jobs, failed attempts and dead letters that are past their retention, one batch per call."""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.engine.lanes import locking as lanes
from relay.engine.lanes.repair import DeadJob
from relay.model.claim import DeletedBatch

#: The maximum number of attempts that one batch scans without deleting them.
MAX_SKIPPED_ATTEMPTS = 20_000
#: The maximum number of dead letters that one batch scans without deleting them.
MAX_SKIPPED_DEAD = 2_000


class OldDeadLetters(NamedTuple):
    """Dead letters to delete. `continue_after` is the cursor to resume from if the scan hit its row limit."""

    jobs: list[DeadJob]
    continue_after: datetime | None


async def prune_jobs(
    database: Database,
    age_s: float,
    *,
    limit: int,
    after: datetime | None = None,
    destinations: Sequence[str] = (),
    ahead_s: float = 0.0,
) -> DeletedBatch:
    """Deletes at most `limit` done and discarded jobs that are older than `age_s` and finished after `after`.

    If `destinations` is not empty, the next `limit` finished jobs of any destination are scanned, but only the jobs of
    `destinations` are deleted. The result then counts the scanned jobs, not the deleted jobs.

    `ahead_s` is the maximum time until the next call; see record_pruning.sql.
    """
    statement = "prune_destination_jobs" if destinations else "prune_jobs"
    covers_endpoints = not destinations or "ep.*" in destinations
    extra = {"destinations": list(destinations), "ahead_s": ahead_s if covers_endpoints else None}
    row = await _run_prune(database, statement, age_s, limit, after, **extra)
    return row.into(DeletedBatch)


async def record_earlier_pruning(database: Database, age_s: float) -> None:
    """Records that the endpoints' jobs that are older than `age_s` may have been deleted without a record."""
    await database.transact(("record_earlier_pruning", {"age_s": float(age_s)}))


async def prune_attempts(
    database: Database, age_s: float, *, limit: int, after: datetime | None = None
) -> DeletedBatch:
    """Deletes at most `limit` failed attempts that are older than `age_s`, starting at the time `after`.

    A dead letter keeps its last attempt, without the response.
    """
    return (await _run_prune(database, "prune_attempts", age_s, limit, after)).into(DeletedBatch)


async def _run_prune(
    database: Database, statement: str, age_s: float, limit: int, after: datetime | None, **extra: object
) -> Row:
    parameters = {"age_s": float(age_s), "limit": limit, "after": after, **extra}
    [[row]] = await database.transact((statement, {**parameters, "scanned": limit + MAX_SKIPPED_ATTEMPTS}))
    return row


async def find_old_dead(
    database: Database,
    age_s: float,
    *,
    configured: Iterable[str],
    endpoints: bool,
    limit: int,
    after: datetime | None = None,
) -> OldDeadLetters:
    """Selects at most `limit` dead letters older than `age_s`, except those of other deployments; see old_dead.sql."""
    scan = {"age_s": float(age_s), "limit": limit, "scanned": limit + MAX_SKIPPED_DEAD, "after": after}
    [rows] = await database.transact(("old_dead", {**scan, "configured": list(configured), "endpoints": endpoints}))
    continue_after = next((row.continue_after for row in rows if row.id is None), None)
    return OldDeadLetters([row.into(DeadJob) for row in rows if row.id is not None], continue_after)


async def delete_dead(database: Database, jobs: Sequence[DeadJob], age_s: float) -> Counter[str]:
    """Deletes the `jobs` that are still dead and older than `age_s`, and unblocks their lanes.

    Returns the counts by destination. Locked jobs and lanes are left for a later call.
    """

    async def delete(batch: Sequence[DeadJob], *, wait_for_locks: bool) -> list[Row]:
        lane_by_job_id = {job.id: (job.destination, job.entity_key) for job in batch if job.entity_key is not None}
        ids = {"ids": [job.id for job in batch], "holding_ids": list(lane_by_job_id)}
        async with lanes.lock(database, set(lane_by_job_id.values()), wait_for_locks=wait_for_locks) as transaction:
            return await transaction.fetch("prune_dead", {**ids, "age_s": float(age_s)})

    return Counter(destination for (destination,) in await apply_skipping_locked(jobs, delete))
