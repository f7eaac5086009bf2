"""Deletes finished jobs, failed attempts and dead jobs that are past their age, a batch at a time."""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from relay.database.bisect import bisect
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.engine.lanes import locking as lanes
from relay.engine.lanes.repair import DeadJob
from relay.model.claim import Deleted

#: How many attempts one batch may read beyond those that it deletes.
PASSED_OVER = 20_000
#: How many dead letters one batch may read beyond those that it deletes.
DEAD_PASSED_OVER = 2_000


class OldDead(NamedTuple):
    """Dead letters to delete. `continue_after` is set if spared dead letters used up the scan before it ended."""

    jobs: list[DeadJob]
    continue_after: datetime | None


async def retain_jobs(
    database: Database, age_s: float, *, limit: int, after: datetime | None = None, destinations: Sequence[str] = ()
) -> Deleted:
    """Deletes at most `limit` done and discarded jobs that are older than `age_s` and finished after `after`.

    If `destinations` are given, it reads the next `limit` finished jobs of all destinations, and deletes those
    that belong to the given ones. The result then counts the jobs that were read.
    """
    name = "retain_own" if destinations else "retain_jobs"
    return (await _retain(database, name, age_s, limit, after, destinations)).into(Deleted)


async def retain_attempts(database: Database, age_s: float, *, limit: int, after: datetime | None = None) -> Deleted:
    """Deletes at most `limit` failed attempts that are older than `age_s`, starting at the time `after`.

    A dead letter keeps its last attempt, without the response.
    """
    return (await _retain(database, "retain_attempts", age_s, limit, after, ())).into(Deleted)


async def _retain(
    database: Database, name: str, age_s: float, limit: int, after: datetime | None, of: Sequence[str]
) -> Row:
    parameters = {"age_s": float(age_s), "limit": limit, "after": after, "destinations": list(of)}
    [[row]] = await database.transact((name, {**parameters, "scanned": limit + PASSED_OVER}))
    return row


async def find_old_dead(
    database: Database,
    age_s: float,
    *,
    configured: Iterable[str],
    endpoints: bool,
    limit: int,
    after: datetime | None = None,
) -> OldDead:
    """Selects at most `limit` dead letters older than `age_s`, sparing other deployments; see old_dead.sql."""
    scan = {"age_s": float(age_s), "limit": limit, "scanned": limit + DEAD_PASSED_OVER, "after": after}
    [rows] = await database.transact(("old_dead", {**scan, "configured": list(configured), "endpoints": endpoints}))
    continue_after = next((row.continue_after for row in rows if row.id is None), None)
    return OldDead([row.into(DeadJob) for row in rows if row.id is not None], continue_after)


async def delete_dead(database: Database, jobs: Sequence[DeadJob], age_s: float) -> Counter[str]:
    """Deletes the `jobs` that are still dead and older than `age_s`, and unblocks their lanes.

    Returns the counts by destination. Locked jobs and lanes are left for a later call.
    """

    async def delete(some: Sequence[DeadJob], *, patient: bool) -> list[Row]:
        holding = {job.id: (job.destination, job.entity_key) for job in some if job.entity_key is not None}
        ids = {"ids": [job.id for job in some], "holding_ids": list(holding)}
        async with lanes.locked(database, set(holding.values()), patient=patient) as transaction:
            return await transaction.fetch("retain_dead", {**ids, "age_s": float(age_s)})

    return Counter(destination for (destination,) in await bisect(jobs, delete))
