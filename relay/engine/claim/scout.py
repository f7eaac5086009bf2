"""Finds out which destinations have due jobs, so that claims need not ask for all of them."""

import time
from collections.abc import Callable

from relay.engine.claim.fronts import Fronts
from relay.engine.claim.policy import ClaimPolicy
from relay.engine.claim.store import Store


class Scout:
    """The loop "scout": it polls the due index when the policy allows it, and tells the policy what it found.

    `held_rows` returns how many dead rows vacuum is kept from removing. With enough of them, it polls through `fronts`.
    """

    def __init__(self, store: Store, policy: ClaimPolicy, *, fronts: Fronts, held_rows: Callable[[], float]) -> None:
        self._store = store
        self._policy = policy
        self._fronts = fronts
        self._held_rows = held_rows

    async def step(self) -> float:
        """Polls once, unless it was woken too soon after the last poll; returns the seconds until the next one."""
        if wait_s := self._policy.poll_allowed_in_s():
            return wait_s
        began_s, marked = time.monotonic(), self._fronts.pays(self._held_rows())
        if marked:
            first_due, next_due_s = await self._fronts.first_due()
        else:
            first_due, next_due_s = await self._store.first_due(self._policy.known_backlogs())
        took_s = time.monotonic() - began_s
        return self._policy.on_polled(first_due, next_due_s=next_due_s, took_s=took_s, marked=marked)
