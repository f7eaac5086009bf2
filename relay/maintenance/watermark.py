"""Advances the watermark, a saved list of unfinished jobs that the gauges, the sweep and `relay status` read.

The watermark is stored with each gauge sample. It contains the ids of the unfinished jobs, and the id after which newer
jobs begin. While a long transaction blocks vacuum, it lets readers avoid scanning the dead tuples.
"""

import time
from dataclasses import replace

from relay.database.connection.pool import Transaction
from relay.engine.vacuum import watermarks
from relay.engine.vacuum.full_scan import full_scan
from relay.engine.vacuum.positions import FullScanSchedule, advance_watermark, resume_position
from relay.model.watermarks import UnfinishedListing, Watermark

#: If more jobs than this were inserted since the watermark, a full scan is used instead of reading each new job.
MAX_NEW_JOBS = 500_000


class WatermarkUpdater:
    """Advances the watermark incrementally if possible, and otherwise rebuilds it with a full scan."""

    def __init__(self) -> None:
        self._full_scans = FullScanSchedule()
        self._has_failed = False

    async def advance(
        self, transaction: Transaction, previous: Watermark | None
    ) -> tuple[Watermark, UnfinishedListing | None]:
        """Returns the new watermark and the unfinished jobs. If the jobs are None, the caller must scan the indexes."""
        [(last_id,)] = await transaction.fetch("last_id", {})
        # Subtract 1, because an unused sequence reports its first id although that id has not been assigned yet.
        position = last_id - 1
        sessions = await watermarks.read_sessions(transaction)
        advanced = advance_watermark(previous, sessions, position)
        if sessions.era is None:
            return advanced, None
        listing, after, is_due = None, resume_position(previous, sessions), self._full_scans.is_due(time.monotonic())
        if (
            previous
            and previous.ids is not None
            and after is not None
            and position - after <= MAX_NEW_JOBS
            and not is_due
        ):
            listing = await watermarks.list_unfinished(transaction, previous.ids, after, previous.left_out)
        # After a failed full scan, wait until the next is due. Until then, samples have no list of unfinished jobs.
        if listing is None and (is_due or not self._has_failed):
            listing = await self._run_full_scan(transaction, position)
        if listing is None:
            return advanced, None
        return replace(advanced, ids=[job.id for job in listing.jobs], left_out=listing.excluded), listing

    async def _run_full_scan(self, transaction: Transaction, position: int) -> UnfinishedListing | None:
        began_s, listing = time.monotonic(), None
        try:
            if found := await full_scan(transaction):
                listing = await watermarks.list_unfinished(transaction, found.ids, position, found.excluded)
            return listing
        finally:
            self._has_failed = listing is None
            self._full_scans.record(time.monotonic(), took_s=time.monotonic() - began_s)
