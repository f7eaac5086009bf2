"""The queries that resume from a watermark (a saved index position) while a long transaction blocks vacuum.

positions.py decides where they resume.
"""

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

#: A watermark lists the ids of the unfinished jobs only if there are fewer than this.
MAX_UNFINISHED = 20_000


def serialize(watermark: Watermark | None) -> object:
    """Converts a watermark to a query parameter for the JSON column `mark` of outbox.sample."""
    if watermark is None:
        return None
    return as_jsonb({field.name: getattr(watermark, field.name) for field in fields(Watermark)})


def deserialize(column: Mapping[str, Any] | None) -> Watermark | None:
    """Parses the JSON column `mark` of outbox.sample. Ignores unknown keys, which a later release may add."""
    if not column:
        return None
    return Watermark(
        column["at_s"], column["era"], column["position"], column["open"], column["ids"], column.get("left_out", ())
    )


async def read_sessions(transaction: Transaction) -> TransactionSnapshot:
    """Returns the open transactions and the watermark epoch, a value that invalidates watermarks when it changes.

    The jobs must be read afterward, by a statement with a newer snapshot.
    """
    [epoch] = await transaction.fetch("watermark_epoch", {})
    return TransactionSnapshot(
        epoch.at_s, epoch.era, {row.id: row.prepared for row in await transaction.fetch("transactions", {})}
    )


async def first_pending(
    transaction: Transaction, served: Sequence[str], since_s: float | None, earlier: Sequence[FirstDue]
) -> list[FirstPending]:
    """Returns the first pending job in each index range: a combination of destination, priority and retry flag.

    Each range is scanned from `since_s`, and also from its position in `earlier` if it is listed there.
    """
    parameters = {
        "served": list(served),
        "since_s": since_s,
        "destinations": [previous.destination for previous in earlier],
        "priorities": [previous.priority for previous in earlier],
        "retries": [previous.retries for previous in earlier],
        # A `run_at` before EARLIEST is read as EARLIEST, so the real position is unknown. Scan that job's index range
        # from its start.
        "after_run_at": [
            None if previous.before.run_at == EARLIEST else previous.before.run_at for previous in earlier
        ],
        "after_id": [previous.before.id for previous in earlier],
    }
    found: dict[tuple[str, int, bool], FirstPending] = {}
    for row in sorted(await transaction.fetch("first_pending", parameters), key=lambda row: (row.due_in_s, row.id)):
        key = row.destination, row.priority, row.retries
        found.setdefault(key, FirstPending(FirstDue(*key, Cursor(row.run_at, row.id - 1)), row.due_in_s, row.paused))
    return [found[key] for key in sorted(found)]


async def list_unfinished(
    transaction: Transaction, ids: Sequence[int], after: float, excluded: Sequence[str]
) -> UnfinishedListing | None:
    """Returns the unfinished jobs with an id in `ids` or above `after`, or None if there are too many to list."""
    parameters = {"ids": list(ids), "after": int(after), "left_out": list(excluded), "limit": MAX_UNFINISHED}
    rows = await transaction.fetch("unfinished", parameters)
    return UnfinishedListing([UnfinishedJob(*row) for row in rows], excluded) if len(rows) < MAX_UNFINISHED else None


async def list_unfinished_since(
    database: Database, watermark: Watermark | None, *, older_than_s: float = 0.0
) -> UnfinishedListing | None:
    """Lists the unfinished jobs using a stored watermark. Returns None if the caller must scan the indexes instead.

    Jobs committed in the last `older_than_s` seconds may be omitted. A watermark younger than that already lists all
    other jobs, so no newer rows need to be read.
    """
    if watermark is None or watermark.ids is None:
        return None
    async with database.transaction() as transaction:
        snapshot = await read_sessions(transaction)
        if (after := resume_position(watermark, snapshot)) is None:
            return None
        has_all = snapshot.at_s - watermark.at_s < older_than_s
        return await list_unfinished(transaction, watermark.ids, MAX_ID if has_all else after, watermark.left_out)
