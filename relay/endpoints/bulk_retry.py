"""Retries an endpoint's jobs now by ending their backoff, in batches. Uses the same update as `relay job retry`.

Only a job's due time changes. It keeps its position in its entity's order, and its attempt count.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from relay.database.connection.pool import Transaction

#: The maximum number of jobs of each priority that one batch scans.
BATCH_SIZE = 500
_PRIORITIES = 4


class RetryScan(NamedTuple):
    """A keyset cursor over the index job_due, for finding the jobs that failed before `started_at`.

    A job that fails again during the scan is skipped, so one bulk retry uses at most one of its attempts.
    """

    destination: str
    started_at: datetime
    priority: int = 0
    after_run_at: str = "-infinity"
    after_id: int = 0


class RetryBatch(NamedTuple):
    """The number of jobs retried, and the cursor for the next batch, or None if the scan is complete."""

    retried: int
    next_scan: RetryScan | None


async def retry_batch(transaction: Transaction, scan: RetryScan, *, actor: str, why: str | None) -> RetryBatch:
    """Ends the backoff of the next batch of jobs, so that they are due now. The caller must wake the replicas."""
    ids, next_scan = list[int](), None
    while next_scan is None and scan.priority < _PRIORITIES:
        rows = await transaction.fetch("retries", {**scan._asdict(), "batch_size": BATCH_SIZE})
        ids += [row.id for row in rows if row.matches]
        if rows and rows[-1].more:
            next_scan = scan._replace(after_run_at=rows[-1].exact_run_at, after_id=rows[-1].id)
        scan = RetryScan(scan.destination, scan.started_at, scan.priority + 1)
    return RetryBatch(await retry_jobs(transaction, ids, actor=actor, why=why), next_scan)


async def retry_jobs(transaction: Transaction, ids: Sequence[int], *, actor: str, why: str | None) -> int:
    """Ends the backoff of the given jobs, and returns how many were changed. The caller must wake the replicas."""
    rows = await transaction.fetch("retry", {"ids": sorted(ids), "reset_attempts": False, "actor": actor, "why": why})
    return len(rows)
