"""Decides where a reader can resume an index scan, to skip dead tuples without missing a late commit.

A job's `run_at` and id are assigned before its transaction commits, so the job can appear in a part of the index that
was already scanned. A *watermark* therefore stores both the reader's position and the transactions that were open. When
one of those transactions ends, the reader goes back to the position it had before that transaction began.

For the poller, a position is a `run_at` in Unix seconds. For the sweep, it is a job id.

Watermarks are used only to find work. They never affect the order in which an entity's jobs start.
"""

import math

from relay.model.watermarks import TransactionSnapshot, Watermark
from relay.rules.cooldown import Cooldown

#: The number of dead tuples at which using a watermark saves more than it costs.
MIN_DEAD_TUPLES = 10_000
# A watermark (saved scan position) older than this is ignored, because resuming from it would read every job inserted
# since.
_MAX_WATERMARK_AGE_S = 300.0
_FULL_SCAN_INTERVAL_FACTOR = 200
_MIN_FULL_SCAN_INTERVAL_S = 60.0


def resume_position(watermark: Watermark | None, snapshot: TransactionSnapshot) -> float | None:
    """Returns the position after which rows may have appeared since `watermark`, or None if a full scan is needed."""
    if watermark is None or snapshot.era is None or snapshot.era != watermark.era:
        return None
    if not 0 <= snapshot.at_s - watermark.at_s <= _MAX_WATERMARK_AGE_S:
        return None
    ended = [began for name, began in watermark.open.items() if name not in snapshot.transactions]
    if None in ended:
        return None
    return min([watermark.position, *(began for began in ended if began is not None)])


def advance_watermark(watermark: Watermark | None, snapshot: TransactionSnapshot, position: float) -> Watermark:
    """Returns the new watermark after a read.

    The caller must determine `position` first, then take `snapshot`, and only then read the jobs.
    """
    if watermark is None or position < watermark.position:
        return Watermark(snapshot.at_s, snapshot.era, position, dict.fromkeys(snapshot.transactions))
    # PREPARE TRANSACTION changes a transaction's identifier, so a newly prepared transaction could be any of the
    # transactions that appear to have ended. Give it the earliest resume position of those transactions.
    prepared_position = resume_position(watermark, snapshot)
    began = {
        name: watermark.open.get(name, prepared_position if prepared else watermark.position)
        for name, prepared in snapshot.transactions.items()
    }
    return Watermark(snapshot.at_s, snapshot.era, position, began)


class FullScanSchedule:
    """Schedules full scans, which ignore the watermark in order to find rows that were changed manually.

    The interval is 200 times the shorter of the last two scan durations, and at least a minute. This limits full scans
    to about 0.5% of the time, however many dead tuples there are. `now_s` is monotonic time in seconds.
    """

    def __init__(self) -> None:
        self._next_s = -math.inf
        self._cooldown = Cooldown()

    def is_due(self, now_s: float) -> bool:
        """Whether the next read must be a full scan."""
        return now_s >= self._next_s

    def record(self, now_s: float, *, took_s: float) -> None:
        """Schedules the next full scan after one that finished or failed at `now_s`."""
        self._next_s = now_s + max(
            _MIN_FULL_SCAN_INTERVAL_S, self._cooldown.scaled_pause_s(_FULL_SCAN_INTERVAL_FACTOR, took_s)
        )
