"""Moves the mark of the sample, from which the gauges, the sweep and `relay status` find the unfinished jobs."""

import time
from dataclasses import replace

from relay.database.connection.pool import Transaction
from relay.database.store import marks
from relay.model.marks import Mark, Unfinished
from relay.rules.marks import FullPasses, moved, start


class Marker:
    """Continues from the last mark where it can, and otherwise makes a full pass."""

    def __init__(self) -> None:
        self._full_passes = FullPasses()

    async def move(self, transaction: Transaction, mark: Mark | None) -> tuple[Mark, list[Unfinished] | None]:
        """Returns the new mark and all unfinished jobs; None in their place if the caller has to read the indexes."""
        [(last_id,)] = await transaction.fetch("last_id", {})
        # A sequence that has given no id yet shows its first one.
        position = last_id - 1
        look = await marks.look(transaction)
        ids, after = mark.ids if mark else None, start(mark, look)
        # A mark without ids means that there were too many. Only the regular full pass looks whether there still are.
        had_too_many = mark is not None and mark.ids is None
        if look.era is not None and (
            self._full_passes.is_due(time.monotonic()) or (after is None and not had_too_many)
        ):
            ids, after = await self._full_pass(transaction), position
        jobs = None if ids is None or after is None else await marks.unfinished(transaction, ids, after)
        return replace(moved(mark, look, position), ids=None if jobs is None else [job.id for job in jobs]), jobs

    async def _full_pass(self, transaction: Transaction) -> list[int] | None:
        began_s = time.monotonic()
        try:
            return await marks.unfinished_ids(transaction)
        finally:
            self._full_passes.record(time.monotonic(), took_s=time.monotonic() - began_s)
