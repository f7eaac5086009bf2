"""Erases a backfill's copies of the events that were erased while it ran, before any copy can be sent.

An erasure can miss a copy: it may select the original by id, or the copy may commit behind its scan.
"""

from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.selection import Selection

_BATCH_SIZE = 1_000


async def erase_copies(database: Database, destination: str, *, actor: str) -> None:
    """Erases the copies, which must all exist by now. Raises RelayError if one of them is locked."""
    events, after = await _erased_events(database, destination), 0
    while events:
        scan = {"destination": destination, "after": after, "batch_size": _BATCH_SIZE}
        if not (copies := await database.fetch("copies_scan", scan)):
            return
        after = copies[-1].id
        if ids := tuple(job.id for job in copies if job.is_waiting and (job.topic, job.idempotency_key) in events):
            erasure = Erasure(database, actor=actor)
            report = await erasure.erase(Selection(ids=ids), discard=True, why="erased during the backfill")
            if report.changed < len(ids):
                raise RelayError("another session has locked a copy of an erased job; run the same command again")


async def _erased_events(database: Database, destination: str) -> set[tuple[str, str]]:
    """Returns the topic and idempotency key of each job that was erased during the backfill."""
    events, after = set[tuple[str, str]](), 0
    scan = {"destination": destination, "batch_size": _BATCH_SIZE}
    while jobs := await database.fetch("erased_events", {**scan, "after": after}):
        events |= {(job.topic, job.idempotency_key) for job in jobs if job.idempotency_key is not None}
        after = jobs[-1].id
    return events
