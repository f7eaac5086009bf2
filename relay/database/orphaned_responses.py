"""Clears the stored response bodies of deleted jobs.

An error response can repeat the payload. Once the job is deleted, nothing links its attempts to an entity or tenant, so
an erasure could not select them.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from relay.database.connection.pool import Database

#: The number of attempts that one statement scans.
SCANNED = 5_000
# Each job can have 50 responses of 4 KiB.
_JOBS_PER_UPDATE = 100


class Cursor(NamedTuple):
    """The primary key of the last attempt scanned. The default precedes all attempts."""

    job_id: int = 0
    claim: int = 0


async def clear(database: Database, job_ids: Sequence[int]) -> None:
    """Clears the responses of these jobs, except for jobs that still exist."""
    for start in range(0, len(job_ids), _JOBS_PER_UPDATE):
        await database.transact(("clear_responses", {"ids": list(job_ids[start : start + _JOBS_PER_UPDATE])}))


async def clear_if_needed(database: Database, job_ids: Sequence[int]) -> None:
    """Like `clear`, but reads first, so that it needs no write privilege when there is nothing to clear."""
    for start in range(0, len(job_ids), _JOBS_PER_UPDATE):
        batch = list(job_ids[start : start + _JOBS_PER_UPDATE])
        [rows] = await database.transact(("orphaned_responses_by_id", {"ids": batch}))
        await clear(database, [row.id for row in rows])


async def clear_next(database: Database, after: Cursor) -> Cursor | None:
    """Scans one batch of attempts and clears the orphaned responses. Returns None at the end of the table."""
    [rows] = await database.transact(("orphaned_responses", {**after._asdict(), "limit": SCANNED}))
    if not rows:
        return None
    await clear(database, rows[0].ids)
    return rows[0].into(Cursor) if rows[0].scanned == SCANNED else None


async def clear_all(database: Database, between_batches: Callable[[], None] = lambda: None) -> None:
    """Scans all attempts and clears the orphaned responses. `between_batches` can raise to stop the scan."""
    cursor = Cursor()
    while (following := await clear_next(database, cursor)) is not None:
        between_batches()
        cursor = following
