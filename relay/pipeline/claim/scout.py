"""Finds out which destinations have due jobs, so that claims need not ask for all of them."""

import time

from relay.database.store.jobs import Store
from relay.pipeline.claim.policy import ClaimPolicy


class Scout:
    """The loop "scout": it polls the due index when the policy allows it, and tells the policy what it found."""

    def __init__(self, store: Store, policy: ClaimPolicy) -> None:
        self._store = store
        self._policy = policy

    async def step(self) -> float:
        """Polls once, unless it was woken too soon after the last poll; returns the seconds until the next one."""
        if wait_s := self._policy.poll_allowed_in_s():
            return wait_s
        began_s = time.monotonic()
        first_due, next_due_s = await self._store.first_due()
        return self._policy.on_polled(first_due, next_due_s=next_due_s, took_s=time.monotonic() - began_s)
