"""Removes the topics that `relay run --migrate` kept for other replicas, once those replicas are gone."""

import asyncio
import logging
import time
from collections.abc import Sequence

from relay.config.resolve import apply_synced_keys
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.engine.loops import Loop
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.fleet import HEARTBEAT_S, HEARTBEAT_TTL_S
from relay.model.loop import LoopName
from relay.operator.destinations.rollout.publication import Reload, Topics, build_publication
from relay.operator.destinations.rollout.removal import find_unneeded, remove_kept_topics
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.tasks import race
from relay.telemetry import event

_POLL_S = HEARTBEAT_S
# How long a topic must stay unneeded. This lets other replicas restart, or reconnect after a database outage.
_GRACE_S = HEARTBEAT_TTL_S
# How long a reload waits for the removal of kept topics.
_RELOAD_TIMEOUT_S = 5.0


class KeptTopicRemover:
    """Uses the database only while a removal is pending, whichever replica postponed it."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._pending: _PendingRemoval | None = None

    async def run(self) -> None:
        """Runs until canceled."""
        process = self._process
        while True:
            await process.kept_topics_found.wait()
            process.kept_topics_found.clear()
            # The outbox's pool exists only while the database is awake.
            async with create_pool(
                process.settings.database,
                process.connection_name,
                on_warning=process.report_lost_event,
                pool_size=1,
                stay_connected=False,
            ) as pool:
                self._pending = _PendingRemoval(process, pool)
                try:
                    await self._pending.loop.run()
                finally:
                    self._pending = None

    async def before_reload(self, destinations: Sequence[Destination]) -> None:
        """Removes the kept topics that must not be sent with the settings of the reloaded `destinations`.

        If that fails or takes too long, the reload goes ahead and the removal is retried in the background.
        """
        if self._pending is None:
            return
        current, reloaded = await self._process.publication(), await build_publication(destinations, ())
        if reloaded.fingerprint != current.fingerprint and (pending := self._pending):
            reload = Reload(reloaded, self._process.first_seen_at)
            await race(pending.apply_reload(reload), asyncio.sleep(_RELOAD_TIMEOUT_S))


class _PendingRemoval:
    """Its `loop` ends when every kept topic is removed, or `relay sync` has canceled its removal."""

    def __init__(self, process: Process, database: Database) -> None:
        self._process = process
        self._database = database
        self._unneeded_since_s: dict[tuple[str, str], float] = {}
        self._began_s = time.monotonic()
        # The latest reload, until the topics that it must not send are removed.
        self._reload: Reload | None = None
        self._reload_applied = asyncio.Event()
        self.loop = Loop(LoopName.REGISTRY, self._step, process.rng)

    async def apply_reload(self, reload: Reload) -> None:
        """Returns once the loop has removed the topics of the replicas that `reload` supersedes."""
        self._reload = reload
        self._reload_applied.clear()
        self.loop.wake()
        await self._reload_applied.wait()

    async def _step(self) -> float:
        # A failed step restarts the grace period, because the other replicas' heartbeats have probably failed too.
        earlier_s, self._unneeded_since_s = self._unneeded_since_s, {}
        if self._reload is not None:
            await self._remove_superseded(self._reload)
        unneeded = await find_unneeded(self._database, self._process.locked_by, await self._configured_topics())
        if unneeded is None and self._reload is None:
            self.loop.stop()
            return 0.0
        now_s, section, unneeded = time.monotonic(), self._process.settings.database, unneeded or {}
        since_s = {(name, topic): earlier_s.get((name, topic), now_s) for name in unneeded for topic in unneeded[name]}
        for name, topics in unneeded.items():
            if due := [topic for topic in topics if now_s - since_s[name, topic] >= _GRACE_S]:
                await self._remove(name, due, (await self._configured_topics()).get(name, ()))
        self._unneeded_since_s = since_s
        if section.sleeps and not since_s and self._reload is None:
            # Most rollouts end soon. Back off, so that a long one lets the database sleep.
            return min(section.visit_s, max(_POLL_S, now_s - self._began_s))
        return _POLL_S

    async def _remove_superseded(self, reload: Reload) -> None:
        configured = {name: topics for name, topics in reload.publication.topics.items() if name != ALL_ENDPOINTS}

        async def find() -> Topics:
            unneeded = await find_unneeded(self._database, self._process.locked_by, configured, reload)
            return {name: topics for name, topics in (unneeded or {}).items() if topics}

        for name, topics in (await find()).items():
            await self._remove(name, topics, configured[name], reload)
        if not await find() and self._reload is reload:
            self._reload = None
            self._reload_applied.set()

    async def _configured_topics(self) -> Topics:
        """Returns this replica's topics. Without an `endpoints` section, the catalog belongs to another service."""
        topics, has_catalog = (await self._process.publication()).topics, self._process.endpoint_policy is not None
        return {name: each for name, each in topics.items() if has_catalog or name != ALL_ENDPOINTS}

    async def _remove(
        self, name: str, topics: Sequence[str], configured: Sequence[str], reload: Reload | None = None
    ) -> None:
        process = self._process
        policy = process.endpoint_policy and apply_synced_keys(process.endpoint_policy, process.settings.endpoints)
        try:
            dropped = await remove_kept_topics(
                self._database, process.locked_by, name, topics, configured=configured, endpoints=policy, reload=reload
            )
        except CONFLICT_ERRORS:
            # A locked destination must not hold up the others. The next step retries it.
            return
        if dropped:
            event(logging.WARNING, "topics_dropped", destination=name, topics=dropped)
