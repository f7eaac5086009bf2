"""Applies the discard rules to waiting jobs, which may not be claimed for a long time. Runs on any replica."""

import contextlib
import math
import random
import time
from collections.abc import AsyncIterator, Callable, Mapping

from relay.config.sections import RetentionSection
from relay.discards.store import DiscardStore
from relay.model.destination import Destination
from relay.rules.cooldown import Cooldown

# The number of jobs read per step.
_BATCH_SIZE = 1_000
# Each destination is scanned at least this often, so that an expired job is discarded within a minute.
_MAX_PAUSE_S = 25.0


class Discarder:
    """Implements the "expire" and "scan" loops. Neither runs a query while no discard rule is in use.

    The rules do not apply to a job before its scheduled time, so a destination is not scanned while
    `has_only_scheduled` returns true for it.
    """

    def __init__(
        self,
        discards: DiscardStore,
        destinations: Mapping[str, Destination],
        retention: Callable[[], RetentionSection],
        *,
        rng: random.Random,
        has_only_scheduled: Callable[[str], bool] = lambda _name: False,
    ) -> None:
        self._has_only_scheduled = has_only_scheduled
        self._discards = discards
        self._destinations = destinations
        self._retention = retention
        self._rng = rng
        # The scans in progress, in round-robin order, each with the destination settings that it started with.
        self._scans: dict[str, tuple[Destination, AsyncIterator[None]]] = {}
        self._began_s = -math.inf
        self._cooldown = Cooldown()

    async def expire(self) -> float:
        """Discards jobs that are past their `expires_at`.

        The loop then sleeps until a heartbeat finds a job with an `expires_at`.
        """
        return 0.0 if await self._discards.check_expiry(batch_size=_BATCH_SIZE) else math.inf

    async def scan(self) -> float:
        """Scans one batch of waiting jobs of a destination that has `max_age_s` or `latest_only`.

        Destinations are scanned round-robin, so that one destination's backlog does not delay the others.
        """
        if not self._scans or time.monotonic() - self._began_s > _MAX_PAUSE_S:
            self._begin_scans()
        if not self._scans:
            return math.inf
        name = next(iter(self._scans))
        destination, steps = self._scans.pop(name)
        # Abandon the scan if the destination's settings have changed, because the operator may have removed a rule.
        if self._destinations.get(name) == destination and not self._has_only_scheduled(name):
            with contextlib.suppress(StopAsyncIteration):
                await anext(steps)
                self._scans[name] = destination, steps
        if self._scans:
            return 0.0
        pause_s = max(self._retention().sweep_s, self._cooldown.pause_s(time.monotonic() - self._began_s))
        return min(_MAX_PAUSE_S, pause_s) * self._rng.uniform(0.8, 1.0)

    def _begin_scans(self) -> None:
        self._began_s = time.monotonic()
        for name, destination in self._destinations.items():
            if (destination.max_age_s is not None or destination.latest_only) and name not in self._scans:
                self._scans[name] = destination, self._discards.scan(destination, batch_size=_BATCH_SIZE)
