"""Applies the discard rules to waiting jobs, which no claim may reach for a long time. Any replica may do it."""

import contextlib
import math
import random
import time
from collections.abc import AsyncIterator, Callable, Mapping

from relay.config.sections import RetentionSection
from relay.discards.store import DiscardStore
from relay.model.destination import Destination
from relay.rules.cooldown import Cooldown

# How many jobs one step reads.
_BATCH_SIZE = 1_000
# A scan of each destination begins at least this often, so that an expired job ends within a minute.
_LONGEST_PAUSE_S = 25.0


class Discarder:
    """The steps of the loops "expire" and "scan". Neither sends a statement while no discard rule is in use.

    No rule applies before a job's time, so a destination is not scanned while it `has_only_scheduled` jobs.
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
        # The scans that are under way, in the order of their next turn, and the settings that each one applies.
        self._scans: dict[str, tuple[Destination, AsyncIterator[None]]] = {}
        self._began_s = -math.inf
        self._cooldown = Cooldown()

    async def expire(self) -> float:
        """Discards jobs that are past their `expires_at`.

        Its loop sleeps until a heartbeat finds that a job has one.
        """
        return 0.0 if await self._discards.check_expiry(batch_size=_BATCH_SIZE) else math.inf

    async def scan(self) -> float:
        """Takes one step through the waiting jobs of a destination that has `max_age_s` or `latest_only`.

        Destinations take turns, so that the backlog of one does not delay the others.
        """
        if not self._scans or time.monotonic() - self._began_s > _LONGEST_PAUSE_S:
            self._begin_scans()
        if not self._scans:
            return math.inf
        name = next(iter(self._scans))
        destination, steps = self._scans.pop(name)
        # A scan ends when its settings are changed, since the operator may have taken a rule back.
        if self._destinations.get(name) == destination and not self._has_only_scheduled(name):
            with contextlib.suppress(StopAsyncIteration):
                await anext(steps)
                self._scans[name] = destination, steps
        if self._scans:
            return 0.0
        pause_s = max(self._retention().sweep_s, self._cooldown.pause_s(time.monotonic() - self._began_s))
        return min(_LONGEST_PAUSE_S, pause_s) * self._rng.uniform(0.8, 1.0)

    def _begin_scans(self) -> None:
        self._began_s = time.monotonic()
        for name, each in self._destinations.items():
            if (each.max_age_s is not None or each.latest_only) and name not in self._scans:
                self._scans[name] = each, self._discards.scan(each, batch_size=_BATCH_SIZE)
