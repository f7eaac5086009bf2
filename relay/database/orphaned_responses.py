"""Clears the error responses of deleted jobs that the trigger job_clear_error_responses has not cleared.

An error response can repeat the payload. Once the job is deleted, nothing links its attempts to an entity or tenant, so
an erasure is only complete when no such orphaned response remains. There are two kinds:

- The trigger could not clear the response, and added the job to outbox.orphan_queue.
- The trigger did not fire, for example before it existed or for a TRUNCATE. Only a scan of all attempts finds these
  responses. outbox.orphan_scan records the scan, so that later erasures need not repeat it.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from typing import NamedTuple

from relay.database.connection.pool import Database

#: The number of attempts that one statement scans.
SCAN_BATCH_SIZE = 5_000
# Limits the size of one UPDATE: each job can have 50 stored responses of 4 KiB.
_JOBS_PER_UPDATE = 100
# The delay before locked rows are retried. It lets a retention batch or another erasure release its locks.
_LOCK_RETRY_S = 0.5


class Cursor(NamedTuple):
    """The primary key of the last attempt scanned. The default precedes all attempts."""

    job_id: int = 0
    claim: int = 0


class CleanupResult(NamedTuple):
    """The result of `clear_all`. `locked_jobs` counts the deleted jobs whose responses were locked and so remain."""

    finished: bool
    locked_jobs: int = 0


async def clear_jobs(database: Database, job_ids: Sequence[int]) -> int:
    """Clears the responses of the deleted jobs among `job_ids`. Returns how many jobs still have a locked response."""
    return await _retry_locked(database, await _clear(database, job_ids))


async def clear_all(
    database: Database, *, max_batches: int | None = None, between_batches: Callable[[], None] = lambda: None
) -> CleanupResult:
    """Clears all orphaned responses that are not locked. `between_batches` can raise an exception to abort.

    After `max_batches` batches, returns with `finished=False`, and the next call continues. Only batches whose progress
    is saved count toward the limit, so repeated calls always finish.
    """
    locked, batches = list[int](), 0
    # Scan before draining the queue, because the scan adds jobs to the queue if their responses are locked.
    for stage in (_scan_once(database), _drain_queue(database, locked)):
        async for progress_is_saved in stage:
            between_batches()
            batches += progress_is_saved
            if batches == max_batches:
                return CleanupResult(finished=False)
    return CleanupResult(finished=True, locked_jobs=await _retry_locked(database, locked))


async def clear_queued(database: Database, limit: int) -> bool:
    """Clears the responses of about `limit` queued jobs, skipping locked ones. Returns whether more may follow."""
    batches = 0
    async for has_shrunk in _drain_queue(database, []):
        batches += has_shrunk
        if batches * _JOBS_PER_UPDATE >= limit:
            return True
    return False


async def clear_next(database: Database, after: Cursor) -> Cursor | None:
    """Scans one batch of attempts, and clears or queues orphaned responses. Returns None at the end of the table."""
    [rows] = await database.transact(("orphaned_responses", {**after._asdict(), "limit": SCAN_BATCH_SIZE}))
    if not rows:
        return None
    if locked := await _clear(database, rows[0].ids):
        await database.transact(("orphan_queue_add", {"ids": locked}))
    return rows[0].into(Cursor) if rows[0].scanned == SCAN_BATCH_SIZE else None


async def _scan_once(database: Database) -> AsyncIterator[bool]:
    """Scans all attempts for orphaned responses, unless an earlier scan has finished and is still valid.

    Between batches, yields whether the scan's progress was saved.
    """
    [scan] = await database.fetch("orphan_scan_read", {})
    cursor, finished = scan.into(Cursor), scan.finished
    while not finished:
        next_cursor = await clear_next(database, cursor)
        cursor, finished = next_cursor or cursor, next_cursor is None
        if scan.can_save:
            progress = {**cursor._asdict(), "fingerprint": scan.fingerprint, "finished": finished}
            await database.transact(("orphan_scan_save", progress))
        if not finished:
            yield scan.can_save


async def _drain_queue(database: Database, locked: list[int]) -> AsyncIterator[bool]:
    """Clears the responses of queued jobs, and appends jobs with a locked response to `locked`.

    Between batches, yields whether the queue shrank.
    """
    after = 0
    while rows := await database.fetch("orphan_queue_read", {"after": after, "limit": _JOBS_PER_UPDATE}):
        job_ids = sorted({row.job_id for row in rows})
        remaining = await _clear(database, job_ids)
        locked += remaining
        removable = sorted(set(job_ids) - set(remaining)) if rows[0].can_remove else []
        if removable:
            await database.transact(("orphan_queue_remove", {"ids": removable}))
        if len(rows) < _JOBS_PER_UPDATE:
            return
        after = job_ids[-1]
        yield bool(removable)


async def _clear(database: Database, job_ids: Sequence[int]) -> list[int]:
    """Clears the responses of the deleted jobs among `job_ids`. Returns the ids of jobs with a locked response.

    Reads before it writes, so that no write privilege is needed when there is nothing to clear.
    """
    locked = list[int]()
    for start in range(0, len(job_ids), _JOBS_PER_UPDATE):
        batch = {"ids": list(job_ids[start : start + _JOBS_PER_UPDATE])}
        if await database.fetch("orphaned_responses_by_id", batch):
            _, remaining = await database.transact(("clear_responses", batch), ("orphaned_responses_by_id", batch))
            locked += [row.id for row in remaining]
    return locked


async def _retry_locked(database: Database, job_ids: Sequence[int]) -> int:
    """Retries once after a delay, so that a brief lock does not fail an erasure. Returns how many jobs stay locked."""
    if job_ids:
        await asyncio.sleep(_LOCK_RETRY_S)
    return len(await _clear(database, job_ids))
