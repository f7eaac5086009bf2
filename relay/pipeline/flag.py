"""The idle flag in the database: while it is raised, producers send a NOTIFY with each insert."""

import math
import time
from collections.abc import Callable

from relay.database.store.jobs import Store
from relay.rules.shares import BEAT_S

# A NOTIFY takes a lock that serialises commits. At a higher rate the flag is lowered until a claim finds nothing.
_MOST_NOTIFIES_PER_S = 200
# Most transactions that read the flag before it was raised are committed within this time.
_SETTLING_S = 1.0


class IdleFlag:
    """Raises the flag when a claim finds nothing, and lowers it when too many NOTIFYs arrive.

    Without `notify` the flag is never raised. While it is raised, every beat refreshes it (`relay.pipeline.beat`).
    `hears` returns whether NOTIFYs reach this replica now.
    """

    def __init__(self, store: Store, *, notify: bool, hears: Callable[[], bool]) -> None:
        self._store = store
        self._notify = notify
        self._hears = hears
        #: Whether this replica has raised the flag; None before its first update.
        self.raised: bool | None = None
        self._raised_s = 0.0
        self._notifies = 0
        self._counted_since_s = 0.0
        # When too many NOTIFYs last arrived. Every replica hears the same ones, so another replica may have lowered
        # the flag at that time.
        self._crowded_s = -math.inf

    @property
    def lowered(self) -> bool:
        """Whether this replica wants no NOTIFY for now, so that jobs arrive unannounced."""
        return self._notify and not self.raised

    @property
    def announces(self) -> bool:
        """Whether a NOTIFY tells this replica of every job that an INSERT makes due, so that it need not poll."""
        since_s = max(self._raised_s, self._crowded_s + BEAT_S) + _SETTLING_S
        return bool(self.raised) and self._hears() and time.monotonic() > since_s

    def count_notify(self) -> None:
        """Counts a NOTIFY that arrived."""
        now_s = time.monotonic()
        if now_s - self._counted_since_s > 1.0:
            self._notifies, self._counted_since_s = 0, now_s
        self._notifies += 1
        if self._notifies > _MOST_NOTIFIES_PER_S:
            self._crowded_s = now_s

    async def update(self, *, found: bool) -> bool:
        """Raises or lowers the flag after a claim; `found` says whether it found jobs.

        Returns whether the flag was lowered just now.
        """
        crowded = time.monotonic() - self._crowded_s < 1.0
        idle = self._notify and (self.raised or not found) and not (found and crowded)
        if idle == self.raised:
            return False
        await self._store.set_idle(idle=idle)
        self.raised, self._raised_s = idle, time.monotonic()
        return not idle
