"""Removes the topics that `relay run --migrate` kept for other replicas, once those replicas are gone."""

import logging
import time

from relay.config.resolve import apply_synced_keys
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.engine.loops import Loop
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.fleet import HEARTBEAT_S, HEARTBEAT_TTL_S
from relay.model.loop import LoopName
from relay.operator.destinations.rollout.publication import Topics
from relay.operator.destinations.rollout.removal import find_unneeded, remove_kept_topics
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.telemetry import event

_POLL_S = HEARTBEAT_S
# How long a topic must stay unneeded. This lets other replicas restart, or reconnect after a database outage.
_GRACE_S = HEARTBEAT_TTL_S


async def remove_when_unneeded(process: Process) -> None:
    """Runs until canceled. Uses the database only while a removal is pending, whichever replica postponed it."""
    while True:
        await process.kept_topics_found.wait()
        process.kept_topics_found.clear()
        await _remove_pending(process)


async def _remove_pending(process: Process) -> None:
    """Returns when every kept topic is removed, or `relay sync` has canceled its removal."""
    # The outbox's pool exists only while the database is awake.
    async with create_pool(
        process.settings.database,
        process.connection_name,
        on_warning=process.report_lost_event,
        pool_size=1,
        stay_connected=False,
    ) as pool:
        await _Remover(process, pool).loop.run()


class _Remover:
    def __init__(self, process: Process, database: Database) -> None:
        self._process = process
        self._database = database
        self._unneeded_since_s: dict[tuple[str, str], float] = {}
        self._began_s = time.monotonic()
        self.loop = Loop(LoopName.REGISTRY, self._step, process.rng)

    async def _step(self) -> float:
        # A failed step restarts the grace period, because the other replicas' heartbeats have probably failed too.
        earlier_s, self._unneeded_since_s = self._unneeded_since_s, {}
        unneeded = await find_unneeded(self._database, self._process.locked_by, await self._configured_topics())
        if unneeded is None:
            self.loop.stop()
            return 0.0
        now_s, section = time.monotonic(), self._process.settings.database
        since_s = {(name, topic): earlier_s.get((name, topic), now_s) for name in unneeded for topic in unneeded[name]}
        for name, topics in unneeded.items():
            if due := [topic for topic in topics if now_s - since_s[name, topic] >= _GRACE_S]:
                await self._remove(name, due)
        self._unneeded_since_s = since_s
        if section.sleeps and not since_s:
            # Most rollouts end soon. Back off, so that a long one lets the database sleep.
            return min(section.visit_s, max(_POLL_S, now_s - self._began_s))
        return _POLL_S

    async def _configured_topics(self) -> Topics:
        """Returns this replica's topics. Without an `endpoints` section, the catalog belongs to another service."""
        topics, has_catalog = (await self._process.publication()).topics, self._process.endpoint_policy is not None
        return {name: each for name, each in topics.items() if has_catalog or name != ALL_ENDPOINTS}

    async def _remove(self, name: str, topics: list[str]) -> None:
        process = self._process
        policy = process.endpoint_policy and apply_synced_keys(process.endpoint_policy, process.settings.endpoints)
        configured = (await self._configured_topics()).get(name, ())
        try:
            dropped = await remove_kept_topics(
                self._database, process.locked_by, name, topics, configured=configured, endpoints=policy
            )
        except CONFLICT_ERRORS:
            # A locked destination must not hold up the others. The next step retries it.
            return
        if dropped:
            event(logging.WARNING, "topics_dropped", destination=name, topics=dropped)
