"""For the sweep: advances the lanes that no claim or settle will, and reports those that wait behind a dead job.

A lane is *stranded* if its first job is blocked although none of its jobs runs.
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
    """Checks up to `limit` lanes after the lane `after`, and unblocks those that are stranded.

    It checks the lanes of configured destinations, or with `endpoints` those of endpoints.
    Returns the repaired lanes, and the lane after which to continue; ("", "") is the start.
    """
    destination, entity_key = after
    parameters = {"after_destination": destination, "after_entity_key": entity_key, "limit": limit}
    [found] = await database.transact(("stranded", {**parameters, "endpoints": endpoints}))
    repaired = await unblock_stranded(database, [(row.destination, row.entity_key) for row in found if row.stranded])
    return repaired, next(((row.destination, row.entity_key) for row in found if row.more), ("", ""))


async def unblock_stranded(database: Database, stranded: Sequence[lanes.Lane]) -> list[lanes.Lane]:
    """Unblocks those of these lanes that are still stranded, and returns them."""

    async def unblock(some: Sequence[lanes.Lane], *, wait_for_locks: bool) -> list[lanes.Lane]:
        async with database.transaction(wait_for_locks=wait_for_locks) as transaction:
            unblocked = await lanes.unblock(transaction, some)
        await notify_replicas(database, (destination for destination, _ in unblocked))
        return sorted(unblocked)

    return await apply_skipping_locked(stranded, unblock)


async def skip_dead_holders(database: Database, destinations: Sequence[str], *, limit: int) -> int:
    """Unblocks the lanes that dead jobs still block although their destination's policy is now `skip`.

    Handles at most `limit` dead jobs, and returns their number. Locked lanes are left for a later call.
    """
    parameters = {"destinations": list(destinations), "limit": limit}
    [blocking] = await database.transact(("blocking_dead", parameters))

    async def unblock(some: Sequence[DeadJob], *, wait_for_locks: bool) -> list[Row]:
        # A dead job that blocks its lane need not be the holder: a lower id may have been committed late.
        touched = {(job.destination, job.entity_key) for job in some if job.entity_key is not None}
        async with lanes.lock(database, touched, wait_for_locks=wait_for_locks) as transaction:
            return await transaction.fetch("skip_dead_holders", {"ids": [job.id for job in some]})

    return len(await apply_skipping_locked([row.into(DeadJob) for row in blocking], unblock))


async def report_blocked(
    database: Database, destinations: Sequence[Destination], after: tuple[str, int], *, limit: int
) -> tuple[str, int]:
    """Writes events about dead jobs that have held back others for too long: at most `limit`, after job `after`.

    Returns the job after which to continue; ("", 0) is the start.
    """
    after_destination, after_id = after
    parameters = {
        "destinations": [each.name for each in destinations],
        "blocked_after_s": [each.blocked_after_s for each in destinations],
        "after_destination": after_destination,
        "after_id": after_id,
        "limit": limit,
    }
    [[last]] = await database.transact(("blocked_events", parameters))
    return last.destination or "", last.id or 0
