"""Ends the backoff of an endpoint's jobs in batches, with the statements of `relay job retry`.

Only the time of a job changes. It keeps its position in its entity's order, and the attempts that it has used.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from relay.database.connection.pool import Transaction

#: How many jobs of one priority a batch scans.
BATCH_SIZE = 500
_PRIORITIES = 4


class RetryScan(NamedTuple):
    """A scan of the index job_due, and its position. It finds the jobs that had failed when a retry `began`.

    A job that fails again during the walk is passed over, so one retry uses at most one of its attempts.
    """

    destination: str
    started_at: datetime
    priority: int = 0
    after_run_at: str = "-infinity"
    after_id: int = 0


class RetryBatch(NamedTuple):
    """How many jobs were `retried`, and the `rest` of the walk, if any."""

    retried: int
    next_scan: RetryScan | None


async def retry_batch(transaction: Transaction, scan: RetryScan, *, actor: str, why: str | None) -> RetryBatch:
    """Makes the next jobs of a walk due. The caller wakes the replicas."""
    ids, rest = list[int](), None
    while rest is None and scan.priority < _PRIORITIES:
        rows = await transaction.fetch("retries", {**scan._asdict(), "batch_size": BATCH_SIZE})
        ids += [row.id for row in rows if row.matches]
        if rows and rows[-1].more:
            rest = scan._replace(after_run_at=rows[-1].exact_run_at, after_id=rows[-1].id)
        scan = RetryScan(scan.destination, scan.started_at, scan.priority + 1)
    return RetryBatch(await retry_jobs(transaction, ids, actor=actor, why=why), rest)


async def retry_jobs(transaction: Transaction, ids: Sequence[int], *, actor: str, why: str | None) -> int:
    """Makes those of these jobs due that wait for a retry. Returns their number. The caller wakes the replicas."""
    rows = await transaction.fetch("retry", {"ids": sorted(ids), "reset_attempts": False, "actor": actor, "why": why})
    return len(rows)
