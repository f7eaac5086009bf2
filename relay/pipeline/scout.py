"""Finds out which destinations have due jobs, so that claims need not ask for all of them."""

import random
import time
from collections.abc import Sequence
from typing import Protocol

from relay.config.sections import ReplicaSection
from relay.database.store.jobs import Store
from relay.model.claim import FirstDue
from relay.pipeline.flag import IdleFlag
from relay.rules.cooldown import Cooldown

_SHORTEST_PAUSE_S = 0.05


class OnScouted(Protocol):
    """Takes the first due row of each range, how long the query took, and the pause until the next one."""

    def __call__(self, first_due: Sequence[FirstDue], *, took_s: float, pause_s: float) -> None: ...


class Scout:
    """Polls for due jobs. While the idle flag is lowered, producers send no NOTIFY, so it polls every 50 ms.

    Once the flag is raised, the pause doubles with each poll. It grows slowly because a transaction that read the
    lowered flag may still commit a job. The longest pause is `poll_s`, or `idle_poll_s` while a NOTIFY announces every
    new job. The pause returns to 50 ms when a poll finds other due jobs than the previous one. It is cut short when a
    scheduled job becomes due.
    """

    def __init__(
        self,
        store: Store,
        flag: IdleFlag,
        replica: ReplicaSection,
        *,
        on_scouted: OnScouted,
        rng: random.Random,
    ) -> None:
        self._store = store
        self._flag = flag
        self._on_scouted = on_scouted
        self._poll_s = replica.poll_s
        self._idle_poll_s = max(replica.poll_s, replica.idle_poll_s)
        self._rng = rng
        self._pause_s = 0.0
        self._earliest_s = 0.0
        self._first_due: Sequence[FirstDue] = ()
        self._cooldown = Cooldown()

    async def step(self) -> float:
        """Polls once, unless it was woken too soon after the last poll; returns the seconds until the next one."""
        began_s = time.monotonic()
        if began_s < self._earliest_s:
            return self._earliest_s - began_s
        first_due, next_due_s = await self._store.first_due()
        took_s = time.monotonic() - began_s
        if first_due and first_due != self._first_due:
            self._pause_s = 0.0
        self._first_due = first_due
        self._pause_s = min(self._longest_s(), max(_SHORTEST_PAUSE_S, 2 * self._pause_s))
        shortest_s = max(_SHORTEST_PAUSE_S, self._cooldown.after(took_s))
        pause_s = max(shortest_s, min(next_due_s, self._pause_s * self._rng.uniform(0.9, 1.1)))
        self._earliest_s = began_s + took_s + shortest_s
        self._on_scouted(first_due, took_s=took_s, pause_s=pause_s)
        return pause_s

    def _longest_s(self) -> float:
        """The longest pause for now. Jobs that stay due are reported again every `poll_s`: their rows may be locked."""
        if self._flag.lowered:
            return _SHORTEST_PAUSE_S
        return self._poll_s if self._first_due or not self._flag.announces else self._idle_poll_s
