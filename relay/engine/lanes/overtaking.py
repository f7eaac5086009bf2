"""Keeps an undelivered job from entering its lane behind a newer job that starts at the same time.

Redrives and routing first apply the rule in overtaken.sql. However, an empty lane has no row to lock, so a newer job
can be committed and claimed before their transaction commits. They therefore add their jobs on hold. Once every claim
can see those jobs, a second check releases them, or makes the overtaken ones dead letters.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from typing import NamedTuple

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.engine.lanes import locking
from relay.errors import LaneContentionError

# If the process dies before the second check, the jobs are sent after this time.
_HOLD_S = 30.0
# Claims take milliseconds, so a transaction that stays open for longer belongs to an application.
_MAX_WAIT_S = 1.0
_POLL_S = 0.005


class Arrival(NamedTuple):
    """A job that enters a lane. The lane's jobs with an id above `after_id` are newer."""

    destination: str
    entity_key: str
    id: int
    after_id: int


class _HeldLane(NamedTuple):
    destination: str
    entity_key: str
    after_id: int
    ids: list[int]
    run_at: datetime | None


class OrderGuard:
    """The jobs that one transaction adds to lanes. When `guard_order` ends, `overtaken` lists the new dead letters."""

    def __init__(self) -> None:
        self.lanes: list[_HeldLane] = []
        self.overtaken: set[int] = set()

    async def hold(self, transaction: Transaction, arrivals: Sequence[Arrival]) -> None:
        """Puts on hold the jobs that the transaction has just added to lanes."""
        if arrivals:
            names = ("destinations", "entity_keys", "ids", "after_ids")
            columns = dict(zip(names, map(list, zip(*arrivals, strict=True)), strict=True))
            rows = await transaction.fetch("hold_arrivals", {**columns, "hold_s": _HOLD_S})
            self.lanes += [row.into(_HeldLane) for row in rows]


@contextlib.asynccontextmanager
async def guard_order(database: Database) -> AsyncIterator[OrderGuard]:
    """Encloses a transaction that redrives or routes jobs. The caller must notify the replicas afterward."""
    guard = OrderGuard()
    yield guard
    if not guard.lanes:
        return
    await _wait_for_open_claims(database)
    # The caller's change is committed, so a conflict must not make the caller repeat it.
    with contextlib.suppress(*CONFLICT_ERRORS, LaneContentionError):
        if overtaken := await _release(database, guard.lanes):
            ids = [job_id for lane in overtaken for job_id in lane.ids]
            copy_ids = [job_id for lane in overtaken for job_id in lane.ids if job_id > lane.after_id]
            async with locking.lock(
                database, {(lane.destination, lane.entity_key) for lane in overtaken}
            ) as transaction:
                withdrawn = await transaction.fetch("withdraw_arrivals", {"ids": ids, "copy_ids": copy_ids})
            guard.overtaken = {row.id for row in withdrawn}


async def _wait_for_open_claims(database: Database) -> None:
    deadline_s = time.monotonic() + _MAX_WAIT_S
    open_claims = set(await database.fetch("lane_writers", {}))
    while open_claims and time.monotonic() < deadline_s:
        await asyncio.sleep(_POLL_S)
        open_claims &= set(await database.fetch("lane_writers", {}))


async def _release(database: Database, lanes: Sequence[_HeldLane]) -> list[_HeldLane]:
    """Releases the lanes that are still in order, and returns the others."""
    parameters = {
        "destinations": [lane.destination for lane in lanes],
        "entity_keys": [lane.entity_key for lane in lanes],
        "after_ids": [lane.after_id for lane in lanes],
        "first_ids": [lane.ids[0] for lane in lanes],
        "last_ids": [lane.ids[-1] for lane in lanes],
        "run_ats": [lane.run_at for lane in lanes],
        "ids": [job_id for lane in lanes for job_id in lane.ids],
    }
    [rows] = await database.transact(("release_arrivals", parameters))
    return [lanes[row.ordinal - 1] for row in rows]
