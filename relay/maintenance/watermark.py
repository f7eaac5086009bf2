"""Moves the mark of the sample, from which the gauges, the sweep and `relay status` find the unfinished jobs.

A mark has the ids of the unfinished jobs, and the id after which newer jobs begin. While a long transaction holds
vacuum back, it saves readers a scan over the dead rows.
"""

import time
from dataclasses import replace

from relay.database.connection.pool import Transaction
from relay.engine.vacuum import watermarks
from relay.engine.vacuum.full_scan import full_scan
from relay.engine.vacuum.positions import FullScanSchedule, advance_watermark, resume_position
from relay.model.watermarks import UnfinishedListing, Watermark

#: After so many new jobs, a full pass replaces reading each of them.
MAX_NEW_JOBS = 500_000


class WatermarkUpdater:
    """Continues from the last mark where it can, and otherwise makes a full pass."""

    def __init__(self) -> None:
        self._full_passes = FullScanSchedule()
        self._has_failed = False

    async def advance(
        self, transaction: Transaction, mark: Watermark | None
    ) -> tuple[Watermark, UnfinishedListing | None]:
        """Returns the new mark and the unfinished jobs; None in their place if the caller has to read the indexes."""
        [(last_id,)] = await transaction.fetch("last_id", {})
        # A sequence that has given no id yet shows its first one.
        position = last_id - 1
        sessions = await watermarks.read_sessions(transaction)
        new = advance_watermark(mark, sessions, position)
        if sessions.era is None:
            return new, None
        listing, after, is_due = None, resume_position(mark, sessions), self._full_passes.is_due(time.monotonic())
        if mark and mark.ids is not None and after is not None and position - after <= MAX_NEW_JOBS and not is_due:
            listing = await watermarks.list_unfinished(transaction, mark.ids, after, mark.left_out)
        # A pass that has failed is not repeated before its time, so that the samples go on without a list.
        if listing is None and (is_due or not self._has_failed):
            listing = await self._full_pass(transaction, position)
        if listing is None:
            return new, None
        return replace(new, ids=[job.id for job in listing.jobs], left_out=listing.excluded), listing

    async def _full_pass(self, transaction: Transaction, position: int) -> UnfinishedListing | None:
        began_s, listing = time.monotonic(), None
        try:
            if found := await full_scan(transaction):
                listing = await watermarks.list_unfinished(transaction, found.ids, position, found.excluded)
            return listing
        finally:
            self._has_failed = listing is None
            self._full_passes.record(time.monotonic(), took_s=time.monotonic() - began_s)
