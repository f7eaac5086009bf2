"""Writes the idle flag, and watches the producers while they send no NOTIFY."""

import math
import time
from collections.abc import Callable

from relay.engine.claim.idle_flag import IdleFlag
from relay.engine.claim.store import Store

_LOOK_S = 1.0


class FlagKeeper:
    """The loop "flag". It sends no statement while every job is announced.

    It does not depend on claims, since producers go on while a receiver is down and nothing is claimed. `on_lowered` is
    called when jobs begin to arrive unannounced.
    """

    def __init__(self, store: Store, flag: IdleFlag, *, on_lowered: Callable[[], None]) -> None:
        self._store = store
        self._flag = flag
        self._on_lowered = on_lowered

    async def step(self) -> float:
        """Writes the flag or looks at the producers, if either is needed; returns the seconds until the next step."""
        flag = self._flag
        idle = flag.to_write(time.monotonic())
        if idle is not None:
            await self._write(idle=idle)
        elif flag.needs_look:
            producers = await self._store.producers(after_id=flag.last_id)
            flag.on_looked(time.monotonic(), producers)
            if flag.to_write(time.monotonic()) is not None:
                return 0.0
        return _LOOK_S if flag.needs_look else math.inf

    async def _write(self, *, idle: bool) -> None:
        if self._flag.raised and not idle:
            self._flag.begin_lowering()
            self._on_lowered()
        await self._store.set_idle(idle=idle)
        self._flag.on_written(idle=idle)
