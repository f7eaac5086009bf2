"""When to raise and lower the idle flag. While it is raised, producers send a NOTIFY with each insert."""

import math
from collections.abc import Callable

from relay.rules.flow.fleet_rate_limit import BEAT_S

# A NOTIFY takes a lock that serialises commits. At a higher rate the flag is lowered until a claim finds nothing.
_MOST_NOTIFIES_PER_S = 200
# Most transactions that read the flag before it was raised are committed within this time.
_SETTLING_S = 1.0


class IdleFlag:
    """Wants the flag raised when a claim finds nothing, and lowered when too many NOTIFYs arrive.

    Without `notify` the flag is never raised. While it is raised, every beat refreshes it (`relay.pipeline.beat`).
    `hears` returns whether NOTIFYs reach this replica now.
    """

    def __init__(self, *, notify: bool, hears: Callable[[], bool]) -> None:
        self._notify = notify
        self._hears = hears
        # What this replica last wrote, and when; None before the first write.
        self._raised: bool | None = None
        self._written_s = 0.0
        self._notifies = 0
        self._counted_since_s = 0.0
        # When too many NOTIFYs last arrived. Every replica hears the same ones, so another replica may have lowered
        # the flag at that time.
        self._crowded_s = -math.inf

    @property
    def raised(self) -> bool:
        """Whether this replica has raised the flag."""
        return bool(self._raised)

    @property
    def lowered(self) -> bool:
        """Whether this replica wants no NOTIFY for now, so that jobs arrive unannounced."""
        return self._notify and not self._raised

    def announces(self, now_s: float) -> bool:
        """Whether a NOTIFY tells this replica of every job that an INSERT makes due, so that it need not poll."""
        since_s = max(self._written_s, self._crowded_s + BEAT_S) + _SETTLING_S
        return self.raised and self._hears() and now_s > since_s

    def count_notify(self, now_s: float) -> None:
        """Counts a NOTIFY that arrived."""
        if now_s - self._counted_since_s > 1.0:
            self._notifies, self._counted_since_s = 0, now_s
        self._notifies += 1
        if self._notifies > _MOST_NOTIFIES_PER_S:
            self._crowded_s = now_s

    def to_write(self, now_s: float, *, found: bool) -> bool | None:
        """Returns True to raise the flag after a claim, False to lower it, and None to leave it as it is."""
        crowded = now_s - self._crowded_s < 1.0
        idle = self._notify and (not found or (self.raised and not crowded))
        return None if idle == self._raised else idle

    def written(self, now_s: float, *, idle: bool) -> None:
        """Records that the database has the new value."""
        self._raised, self._written_s = idle, now_s
