"""Moves the mark of the sample, from which the gauges, the sweep and `relay status` find the unfinished jobs.

A mark has the ids of the unfinished jobs, and the id after which newer jobs begin. While a long transaction holds
vacuum back, it saves readers a scan over the dead rows.
"""

import time
from dataclasses import replace

from relay.database.connection.pool import Transaction
from relay.engine.vacuum import marks
from relay.engine.vacuum.positions import FullPasses, moved, start
from relay.model.marks import Listing, Mark


class Marker:
    """Continues from the last mark where it can, and otherwise makes a full pass."""

    def __init__(self) -> None:
        self._full_passes = FullPasses()

    async def move(self, transaction: Transaction, mark: Mark | None) -> tuple[Mark, Listing | None]:
        """Returns the new mark and the unfinished jobs; None in their place if the caller has to read the indexes."""
        [(last_id,)] = await transaction.fetch("last_id", {})
        # A sequence that has given no id yet shows its first one.
        position = last_id - 1
        sessions = await marks.read_sessions(transaction)
        new = moved(mark, sessions, position)
        if sessions.era is None:
            return new, None
        ids, after = mark.ids if mark else None, start(mark, sessions)
        if ids is None or after is None or self._full_passes.is_due(time.monotonic()):
            ids = await self._full_pass(transaction)
            after = position if len(ids) < marks.MOST_UNFINISHED else min(position, ids[-1])
        listing = await marks.unfinished(transaction, ids, after)
        ids = [job.id for job in listing.jobs]
        # The mark stays in front of the jobs that did not fit, so it catches up without a full pass when they do.
        return replace(new, ids=ids, position=position if listing.complete else min(position, ids[-1])), listing

    async def _full_pass(self, transaction: Transaction) -> list[int]:
        began_s = time.monotonic()
        try:
            return await marks.unfinished_ids(transaction)
        finally:
            self._full_passes.record(time.monotonic(), took_s=time.monotonic() - began_s)
