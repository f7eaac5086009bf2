"""How far a search for due jobs reaches back into what earlier searches have read.

A search that begins where the last one ended would miss jobs: `run_at` is the start of the producer's transaction,
which may commit after later ones. The overlap is read twice, so most searches use a short one, and a few a long one.
"""

from typing import NamedTuple

_SHORT_S, _LONG_S = 0.1, 2.0


class Reach(NamedTuple):
    """How far back one search reads. The search begins at `began_s`, and must cover the time from `since_s` on.

    `since_s` is `overlap_s` before the previous search began. If this search `is_long`, the previous long one counts.
    """

    began_s: float
    is_long: bool
    overlap_s: float
    since_s: float


class Overlap:
    """Chooses the long overlap once in `long_every_s` seconds, from `now_s` on. All times are monotonic seconds."""

    __slots__ = ("_last_long_s", "_last_s", "_long_every_s")

    def __init__(self, *, long_every_s: float, now_s: float = 0.0) -> None:
        self._long_every_s = long_every_s
        self._last_s = self._last_long_s = now_s

    def reach(self, now_s: float, *, force_long: bool = False) -> Reach:
        """Returns the overlap for a search that begins now."""
        is_long = force_long or now_s - self._last_long_s >= self._long_every_s
        last_s, overlap_s = (self._last_long_s, _LONG_S) if is_long else (self._last_s, _SHORT_S)
        return Reach(now_s, is_long, overlap_s, last_s - overlap_s)

    def record(self, reach: Reach) -> None:
        """Counts a search. The next one also covers the time of a search that is not recorded."""
        self._last_s = reach.began_s
        if reach.is_long:
            self._last_long_s = reach.began_s
