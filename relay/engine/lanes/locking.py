"""Locks and unblocks lanes for every transaction that changes a job in a lane, other than claims and settles."""

import contextlib
from collections.abc import AsyncIterator, Collection, Mapping

from relay.database.connection.errors import CONFLICT_ERRORS, UNAVAILABLE_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.database.statements import Parameters
from relay.database.wake import notify_replicas
from relay.errors import LaneContentionError

#: (destination, entity key)
Lane = tuple[str, str]

_TRIES = 10


@contextlib.asynccontextmanager
async def lock(
    database: Database, lanes: Collection[Lane], *, wait_for_locks: bool = True
) -> AsyncIterator[Transaction]:
    """Opens a transaction that may change any job of these lanes, holder or not.

    The transaction first locks every lane, and at its end unblocks the next job of each. If it is `wait_for_locks`, it waits
    longer for a row lock. Raises LaneContentionError.

    After the commit, a second transaction locks and unblocks the lanes once more and changes nothing else. It covers a
    job with a lower id that is committed after the first transaction has locked the lane. Nobody has locked that job's
    row, so a claim can start it. While it runs, the first transaction finds nothing to unblock. Its settle may still
    see the lane as it was before the first commit, and then unblocks nothing either. The second transaction waits for
    that settle and sees its result. The sweep repairs the lane if the process dies between the two transactions, or if
    another session keeps the lane's next job locked.
    """
    async with _locked(database, lanes, wait_for_locks=wait_for_locks) as transaction:
        yield transaction
    if lanes:
        # The change is committed, so the caller must not see a failure of the second transaction. That transaction
        # is always patient, because it may wait for a settle that itself waits up to 0.5 s for a row lock.
        with contextlib.suppress(*CONFLICT_ERRORS, *UNAVAILABLE_ERRORS, LaneContentionError):
            async with _locked(database, lanes, wait_for_locks=True):
                pass


@contextlib.asynccontextmanager
async def _locked(database: Database, lanes: Collection[Lane], *, wait_for_locks: bool) -> AsyncIterator[Transaction]:
    async with database.transaction(wait_for_locks=wait_for_locks) as transaction:
        await _lock(transaction, lanes)
        yield transaction
        unblocked = await unblock(transaction, lanes)
    await notify_replicas(database, (destination for destination, _ in unblocked))


async def _lock(transaction: Transaction, lanes: Collection[Lane]) -> None:
    """Locks every lane until the transaction ends, by locking the row of its holder.

    Locking only the changed job is not enough: a settle and this transaction could each see the other's job unfinished,
    and neither would unblock the next one.
    """
    if not lanes:
        return
    parameters = lane_parameters(dict.fromkeys(lanes, False))
    locked: dict[Lane, int] = {}
    for _ in range(_TRIES):
        found = await transaction.fetch("lock_lanes", parameters)
        # Another job may become the holder while this waits for the lock. Two results in a row must agree.
        if all(is_locked and locked.get((name, key)) == holder for name, key, holder, is_locked in found):
            return
        locked = {(name, key): holder for name, key, holder, is_locked in found if is_locked}
    raise LaneContentionError("the lanes of these jobs changed faster than they could be locked; try again")


async def unblock(transaction: Transaction, lanes: Collection[Lane]) -> set[Lane]:
    """Makes the next job of each lane due if it is blocked. Returns the lanes in which it unblocked a job.

    Call it after the statement that changed the holders, in the same transaction; see settle_lanes.sql. After the
    commit, wake the replicas for the lanes that it returns.
    """
    if not lanes:
        return set()
    parameters = lane_parameters(dict.fromkeys(lanes, False))
    due = await transaction.fetch("settle_lanes", {**parameters, "locked_by": "", "lease_s": 0.0})
    return {(row.destination, row.entity_key) for row in due}


def lane_parameters(lanes: Mapping[tuple[str, str], bool], *, settled: bool = False) -> Parameters:
    """Returns the parameters of settle_lanes.sql. `lanes` says for each lane whether to chain its next job.

    `settled` says that the statement follows a settle of their running jobs.
    """
    ordered = sorted(lanes.items())
    return {
        "destinations": [destination for (destination, _), _ in ordered],
        "entity_keys": [entity_key for (_, entity_key), _ in ordered],
        "chains": [chain for _, chain in ordered],
        "settled": settled,
    }
