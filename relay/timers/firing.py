"""Fires due timers. Any replica can fire any timer."""

import logging
import math
from collections.abc import Callable

from relay.database.connection.pool import Database
from relay.telemetry import event

# Minimum pause between steps. It batches timers that become due close together, and is the retry interval for a due
# timer that is locked.
_MIN_PAUSE_S = 0.25


class TimerLoop:
    """The "timers" loop. It runs no query unless `has_timers` returns true, which the heartbeat determines.

    Each heartbeat wakes this loop if a timer will be due soon. It looks further ahead than the next heartbeat, so a
    timer fires late only if it becomes due between its commit and the first heartbeat after that. `on_fired` is called
    when timers have created jobs.
    """

    def __init__(self, database: Database, *, has_timers: Callable[[], bool], on_fired: Callable[[], None]) -> None:
        self._database = database
        self._has_timers = has_timers
        self._on_fired = on_fired

    async def step(self) -> float:
        """Fires the earliest due timers; returns the seconds until the next step."""
        if not self._has_timers():
            return math.inf
        [(fired, set_aside, due_in_s)] = await self._database.fetch("timer_fire", {})
        if fired:
            self._on_fired()
        if set_aside:
            advice = "`relay timer list` shows each with its error"
            event(logging.ERROR, "timer_set_aside", timers=set_aside, advice=advice)
        if due_in_s is None:
            return math.inf
        return 0.0 if due_in_s <= 0 and (fired or set_aside) else max(due_in_s, _MIN_PAUSE_S)
