"""Finds new jobs while a crowd of failing destinations slows the scout."""

from collections.abc import Callable

from relay.engine.claim.policy import ClaimPolicy
from relay.engine.claim.store import Store

# So a glance sees every job of up to 20,000 a second, unless it is committed late. The scout finds the others.
_EVERY_S, _JOBS = 0.025, 500
_REST_S = 0.5


class Glance:
    """The loop "glance": it reads the newest jobs, while the replica is `crowded` and jobs may arrive without a NOTIFY.

    The scout takes a step for each backlog. With thousands of them it polls only about once a second.
    """

    def __init__(self, store: Store, policy: ClaimPolicy, *, crowded: Callable[[], bool]) -> None:
        self._store = store
        self._policy = policy
        self._crowded = crowded

    async def step(self) -> float:
        """Reads the newest jobs if that is needed; returns the seconds until the next step."""
        if not self._crowded():
            return _REST_S
        if not self._policy.announced:
            self._policy.on_glanced(await self._store.newest_due(limit=_JOBS))
        return _EVERY_S
