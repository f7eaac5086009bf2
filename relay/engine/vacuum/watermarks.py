"""The statements that continue from a mark while vacuum is held back. positions.py says from where."""

from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any

from relay.database.connection.pool import Database, Transaction
from relay.database.statements import as_jsonb
from relay.engine.vacuum.positions import resume_position
from relay.model.claim import Cursor, FirstDue
from relay.model.delivery import MAX_ID
from relay.model.watermarks import FirstPending, TransactionSnapshot, UnfinishedJob, UnfinishedListing, Watermark
from relay.text.times import EARLIEST

#: A mark has the ids of fewer unfinished jobs than these.
MAX_UNFINISHED = 20_000
# Compatibility: replicas up to 1.12 take `ids` for the jobs of all destinations. So a mark that leaves some out has its
# ids under this key, and those replicas read the indexes.
_SOME_IDS = "some_ids"


def serialize(mark: Watermark | None) -> object:
    """Returns the parameter for the column `mark` of outbox.sample."""
    if mark is None:
        return None
    keys = {field.name: getattr(mark, field.name) for field in fields(Watermark)}
    return as_jsonb({**keys, "ids": None, _SOME_IDS: mark.ids} if mark.left_out else keys)


def deserialize(column: Mapping[str, Any] | None) -> Watermark | None:
    """Returns the mark in that column. Keys that a later version may add are ignored."""
    if not column:
        return None
    ids = column.get(_SOME_IDS, column["ids"])
    # Compatibility: a full mark of a replica up to 1.12 has only the oldest jobs.
    usable = ids if ids is not None and len(ids) < MAX_UNFINISHED else None
    return Watermark(
        column["at_s"], column["era"], column["position"], column["open"], usable, column.get("left_out", ())
    )


async def read_sessions(transaction: Transaction) -> TransactionSnapshot:
    """Returns the era and the open transactions. Jobs must be read by a later statement, with a newer snapshot."""
    [now] = await transaction.fetch("watermark_epoch", {})
    return TransactionSnapshot(
        now.at_s, now.era, {row.id: row.prepared for row in await transaction.fetch("transactions", {})}
    )


async def first_pending(
    transaction: Transaction, served: Sequence[str], since_s: float | None, earlier: Sequence[FirstDue]
) -> list[FirstPending]:
    """Returns the first pending row of each range, from `since_s` on or from the range's row in `earlier` on."""
    parameters = {
        "served": list(served),
        "since_s": since_s,
        "destinations": [each.destination for each in earlier],
        "priorities": [each.priority for each in earlier],
        "retries": [each.retries for each in earlier],
        # EARLIEST also stands for every earlier time.
        "after_run_at": [None if each.before.run_at == EARLIEST else each.before.run_at for each in earlier],
        "after_id": [each.before.id for each in earlier],
    }
    found: dict[tuple[str, int, bool], FirstPending] = {}
    for row in sorted(await transaction.fetch("first_pending", parameters), key=lambda row: (row.due_in_s, row.id)):
        key = row.destination, row.priority, row.retries
        found.setdefault(key, FirstPending(FirstDue(*key, Cursor(row.run_at, row.id - 1)), row.due_in_s, row.paused))
    return [found[key] for key in sorted(found)]


async def list_unfinished(
    transaction: Transaction, ids: Sequence[int], after: float, left_out: Sequence[str]
) -> UnfinishedListing | None:
    """Returns the unfinished jobs among `ids` and after the id `after`; None if they are too many for a mark."""
    parameters = {"ids": list(ids), "after": int(after), "left_out": list(left_out), "limit": MAX_UNFINISHED}
    found = await transaction.fetch("unfinished", parameters)
    return UnfinishedListing([UnfinishedJob(*row) for row in found], left_out) if len(found) < MAX_UNFINISHED else None


async def list_unfinished_since(
    database: Database, mark: Watermark | None, *, older_than_s: float = 0.0
) -> UnfinishedListing | None:
    """Returns the unfinished jobs, found from the mark of a sample; None if the caller has to read the indexes.

    Jobs that were committed in the last `older_than_s` seconds may be missing. A mark that is younger has the ids of
    all others, which saves reading every job since.
    """
    if mark is None or mark.ids is None:
        return None
    async with database.transaction() as transaction:
        now = await read_sessions(transaction)
        if (after := resume_position(mark, now)) is None:
            return None
        has_all = now.at_s - mark.at_s < older_than_s
        return await list_unfinished(transaction, mark.ids, MAX_ID if has_all else after, mark.left_out)
