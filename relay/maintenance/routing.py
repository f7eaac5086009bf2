"""Routes the jobs whose INSERT failed to route them or fired no trigger. Any replica may do it for all of them."""

import logging
import math
import time

from relay.database.connection.pool import Database
from relay.database.wake import notify_replicas
from relay.telemetry import event

# Each job can become one row for each subscriber of its topic.
_BATCH_SIZE = 200
# An open transaction may have inserted another job behind one that was just routed. The entity's jobs are routed by
# their INSERT again only when none waits any more, so the loop keeps looking for this long, and this often.
_WATCH_S = 5.0
_WATCH_POLL_S = 0.1
# The pause between two checks of jobs that a lock or a backfill holds.
_HELD_POLL_S = 1.0


class Router:
    """The loop "route". It sleeps until a heartbeat sees such jobs, so an idle replica sends no statement for them."""

    def __init__(self, database: Database, *, actor: str) -> None:
        self._database = database
        self._actor = actor
        self._found_s = -math.inf

    async def step(self) -> float:
        """Routes the oldest of these jobs; returns the seconds until the next step."""
        [(skipped,)], [(found, resolved, routed, destinations)] = await self._database.transact(
            ("route_skipped", {"batch_size": _BATCH_SIZE}),
            ("route_failed", {"batch_size": _BATCH_SIZE, "actor": self._actor}),
        )
        await notify_replicas(self._database, destinations)
        if routed:
            event(logging.WARNING, "jobs_routed_late", jobs=len(routed), first=routed[0], last=routed[-1])
        if found or skipped:
            self._found_s = time.monotonic()
            return 0.0 if resolved or skipped else _HELD_POLL_S
        return _WATCH_POLL_S if time.monotonic() - self._found_s < _WATCH_S else math.inf
