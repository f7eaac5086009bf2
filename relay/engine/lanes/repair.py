"""Lane maintenance for the sweep: unblocks lanes that would otherwise stay stuck, and reports blocking dead letters.

A lane is *stranded* if its first job is blocked although none of its jobs is running.
"""

from collections.abc import Sequence
from typing import NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.wake import notify_replicas
from relay.engine.lanes import locking as lanes
from relay.model.destination import Destination


class DeadJob(NamedTuple):
    """A row of blocking_dead.sql or old_dead.sql. `entity_key` is None if the job does not block its lane."""

    id: int
    destination: str
    entity_key: str | None


async def repair_stranded(
    database: Database, after: lanes.Lane, *, limit: int, endpoints: bool = False
) -> tuple[list[lanes.Lane], lanes.Lane]:
    """Scans up to `limit` lanes after the cursor `after`, and unblocks the stranded ones.

    Scans the lanes of endpoints if `endpoints` is true, and otherwise the lanes of configured destinations. Returns the
    repaired lanes and the cursor for the next call. The cursor ("", "") starts from the beginning.
    """
    destination, entity_key = after
    parameters = {"after_destination": destination, "after_entity_key": entity_key, "limit": limit}
    [rows] = await database.transact(("stranded", {**parameters, "endpoints": endpoints}))
    repaired = await unblock_stranded(database, [(row.destination, row.entity_key) for row in rows if row.stranded])
    return repaired, next(((row.destination, row.entity_key) for row in rows if row.more), ("", ""))


async def unblock_stranded(database: Database, stranded: Sequence[lanes.Lane]) -> list[lanes.Lane]:
    """Unblocks the given lanes if their first job is still blocked, and returns the lanes that were unblocked."""

    async def unblock(batch: Sequence[lanes.Lane], *, wait_for_locks: bool) -> list[lanes.Lane]:
        async with database.transaction(wait_for_locks=wait_for_locks) as transaction:
            unblocked = await lanes.unblock(transaction, batch)
        await notify_replicas(database, (destination for destination, _ in unblocked))
        return sorted(unblocked)

    return await apply_skipping_locked(stranded, unblock)


async def skip_dead_holders(database: Database, destinations: Sequence[str], *, limit: int) -> int:
    """Unblocks lanes that are still blocked by a dead job after their destination changed to `on_dead: skip`.

    Processes at most `limit` dead jobs, and returns the number processed. Locked lanes are left for a later call.
    """
    parameters = {"destinations": list(destinations), "limit": limit}
    [blocking] = await database.transact(("blocking_dead", parameters))

    async def unblock(batch: Sequence[DeadJob], *, wait_for_locks: bool) -> list[Row]:
        # Lock whole lanes rather than just the dead jobs. If a lower id committed late, that job is the lane's holder.
        affected_lanes = {(job.destination, job.entity_key) for job in batch if job.entity_key is not None}
        async with lanes.lock(database, affected_lanes, wait_for_locks=wait_for_locks) as transaction:
            return await transaction.fetch("skip_dead_holders", {"ids": [job.id for job in batch]})

    return len(await apply_skipping_locked([row.into(DeadJob) for row in blocking], unblock))


async def report_blocked(
    database: Database, destinations: Sequence[Destination], after: tuple[str, int], *, limit: int
) -> tuple[str, int]:
    """Writes `relay.entity.blocked` events for dead jobs that have blocked their lane for `blocked_after_s`.

    Scans at most `limit` dead jobs after the cursor `after`, and returns the cursor for the next call. The cursor
    ("", 0) starts from the beginning.
    """
    after_destination, after_id = after
    parameters = {
        "destinations": [destination.name for destination in destinations],
        "blocked_after_s": [destination.blocked_after_s for destination in destinations],
        "after_destination": after_destination,
        "after_id": after_id,
        "limit": limit,
    }
    [[last]] = await database.transact(("blocked_events", parameters))
    return last.destination or "", last.id or 0
