"""Where a reader may continue, so that it skips the dead index entries in front and still finds every late commit.

A transaction takes the `run_at` and the id of its jobs before it commits, so they can appear behind rows that were read
already. The reader therefore keeps a *mark*: its position, and the transactions that were open. When one of these has
ended, the reader goes back to the position at which that transaction began.

A position is a `run_at` in seconds since 1970 for the poller, and a job id for the sweep.

Marks only find work. No mark decides which job of a lane starts.
"""

import math

from relay.model.watermarks import TransactionSnapshot, Watermark
from relay.rules.cooldown import Cooldown

#: From so many dead rows on, a mark saves more than it costs.
MIN_DEAD_TUPLES = 10_000
# A mark that is older than this is ignored, since its reader would have to read all jobs since.
_VALID_S = 300.0
_FULL_PASS_FACTOR = 200
_MIN_FULL_SCAN_INTERVAL_S = 60.0


def resume_position(mark: Watermark | None, sessions: TransactionSnapshot) -> float | None:
    """Returns the position after which rows may have appeared since the mark was set; None if that is anywhere."""
    if mark is None or sessions.era is None or sessions.era != mark.era:
        return None
    if not 0 <= sessions.at_s - mark.at_s <= _VALID_S:
        return None
    ended = [began for name, began in mark.open.items() if name not in sessions.transactions]
    if None in ended:
        return None
    return min([mark.position, *(began for began in ended if began is not None)])


def advance_watermark(mark: Watermark | None, sessions: TransactionSnapshot, position: float) -> Watermark:
    """Returns the mark after a read that followed `sessions`. `position` must have been taken before `sessions`."""
    if mark is None or position < mark.position:
        return Watermark(sessions.at_s, sessions.era, position, dict.fromkeys(sessions.transactions))
    # PREPARE TRANSACTION changes a transaction's name, so a newly prepared one may be any of those that seem to have
    # ended.
    renamed = resume_position(mark, sessions)
    began = {
        name: mark.open.get(name, renamed if prepared else mark.position)
        for name, prepared in sessions.transactions.items()
    }
    return Watermark(sessions.at_s, sessions.era, position, began)


class FullScanSchedule:
    """When a reader ignores its mark, to find rows that were changed by hand. `now_s` is any monotonic clock.

    The pause is 200 times as long as a pass takes, and at least a minute. So full passes take half a percent of the
    time, however many dead entries there are.
    """

    def __init__(self) -> None:
        self._next_s = -math.inf
        self._cooldown = Cooldown()

    def is_due(self, now_s: float) -> bool:
        """Whether the next read is a full pass."""
        return now_s >= self._next_s

    def record(self, now_s: float, *, took_s: float) -> None:
        """Records a full pass that has just ended, or failed."""
        self._next_s = now_s + max(_MIN_FULL_SCAN_INTERVAL_S, self._cooldown.scaled_pause_s(_FULL_PASS_FACTOR, took_s))
