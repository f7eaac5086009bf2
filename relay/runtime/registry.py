"""Compares a database's registry with the configuration, at the start and after each reload.

Only `relay sync` changes the registry of a single database. One of several may have been missed, so a replica syncs it.
The topics are also compared each minute, since another service's sync can drop them at any time.
"""

import logging
import math
import time
from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet

from relay.config import Settings
from relay.config.resolve import apply_synced_keys
from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.model.destination import Destination
from relay.operator.destinations.registry import Destinations
from relay.operator.endpoints.catalog import mismatch_remedy
from relay.operator.multidb.missed_sync import catch_up
from relay.rules.backoff import next_backoff_s
from relay.rules.matching.topics import find_uncovered
from relay.runtime.process import Process
from relay.telemetry import event
from relay.text.copy_advice import with_copy_warning

# A sync is refused while `relay migrate` builds the indexes for endpoints, which takes a moment in a new database.
_FIRST_RETRY_S, _LONGEST_RETRY_S = 0.5, 15.0
_TOPICS_EVERY_S = 60.0
# Bounds the size of the replica's row.
_MOST_DESTINATIONS, _MOST_TOPICS = 50, 20


class RegistryReconciler:
    """The loop "registry". It calls `on_synced` after it has changed the registry.

    `on_compared` gets the configured topics that each registered destination lacks, and the seconds for which each
    endpoint topic has been missing from the catalog. Without `syncs`, it only reports differences. In its first minute,
    it does nothing unless the settings differ from `compared`.
    """

    def __init__(
        self,
        process: Process,
        database: Database,
        *,
        on_synced: Callable[[], None],
        on_compared: Callable[[Mapping[str, Sequence[str]], Mapping[str, float]], None],
        auto_sync: bool = True,
        compared_settings: Settings | None = None,
    ) -> None:
        self._syncs = auto_sync
        self._process = process
        self._database = database
        self._on_synced = on_synced
        self._on_compared = on_compared
        self._topics_due_s = time.monotonic() + _TOPICS_EVERY_S
        self._compared = compared_settings
        self._refused_why: str | None = None
        self._retry_s = 0.0
        self._missing_since_s: dict[str, float] = {}

    async def step(self) -> float:
        """Follows the configuration, and compares the topics when due; returns the seconds until the next step."""
        is_reloaded = self._process.settings is not self._compared
        retry_s = await self._follow()
        if is_reloaded or time.monotonic() >= self._topics_due_s:
            await self._compare_topics()
            self._topics_due_s = time.monotonic() + _TOPICS_EVERY_S
        return min(retry_s, _TOPICS_EVERY_S)

    async def _compare_topics(self) -> None:
        registered, configured = await Destinations(self._database).registered(), self._process.destinations
        lacking = [
            (each.name, topics[:_MOST_TOPICS])
            for each in registered
            if each.name in configured and (topics := find_uncovered(configured[each.name].topics, each.topics))
        ]
        self._on_compared(dict(lacking[:_MOST_DESTINATIONS]), await self._compare_catalog())

    async def _compare_catalog(self) -> dict[str, float]:
        section = self._process.settings.endpoints
        wanted = set(section.topics if section.enabled else ())
        [routed] = await self._database.transact(("routed_topics", {})) if wanted else [[]]
        missing, now_s = sorted(wanted - {row.name for row in routed})[:_MOST_TOPICS], time.monotonic()
        self._missing_since_s = {name: self._missing_since_s.get(name, now_s) for name in missing}
        return {name: now_s - since_s for name, since_s in self._missing_since_s.items()}

    async def _follow(self) -> float:
        """Syncs the database if it was missed, and logs what still differs; returns the seconds until a retry."""
        settings, destinations = self._process.settings, list(self._process.destinations.values())
        if settings is self._compared and self._refused_why is None:
            return math.inf
        if self._syncs:
            await self._catch_up(settings, destinations)
        if settings is not self._compared:
            await report_differences(self._database, settings, destinations, self._process.invalid_destinations)
        self._compared = settings
        self._retry_s = next_backoff_s(self._retry_s, _FIRST_RETRY_S, _LONGEST_RETRY_S) if self._refused_why else 0.0
        return self._retry_s or math.inf

    async def _catch_up(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        generation, actor = settings.registry.generation, self._process.locked_by
        started_with = self._process.endpoint_policy
        policy = None if started_with is None else apply_synced_keys(started_with, settings.endpoints)
        try:
            found = await catch_up(self._database, destinations, policy, generation=generation, actor=actor)
        except RelayError as error:
            if str(error) != self._refused_why:
                event(logging.ERROR, "database_not_synced", why=str(error))
            self._refused_why = str(error)
            return
        self._refused_why = None
        if found is None:
            return
        self._on_synced()
        for name, topics in found.dropped.items():
            event(logging.WARNING, "topics_dropped", destination=name, topics=topics)
        if not found.gaps:
            event(logging.INFO, "database_synced", generation=generation, from_generation=found.from_generation)
            return
        event(
            logging.WARNING,
            "database_synced",
            generation=generation,
            from_generation=found.from_generation,
            destinations=found.gaps,
            until=found.until.isoformat(),
            advice="these destinations missed jobs inserted before the time in `until`; see `relay backfill --help`",
        )


async def report_differences(
    database: Database, settings: Settings, destinations: Sequence[Destination], skipped: AbstractSet[str]
) -> None:
    """Logs where the registry differs from the configuration. Also logs if the configuration has no destination."""
    registered = {r.name: r for r in await Destinations(database).registered() if not r.retired}
    if sentence := await mismatch_remedy(database, configured=settings.endpoints.is_present):
        event(logging.WARNING, "endpoints_differ", advice=sentence)
    if not destinations and not settings.endpoints.is_present:
        event(logging.ERROR, "no_destinations", advice="specify the configuration file with --config or RELAY_CONFIG")
    for destination in destinations:
        known = registered.get(destination.name)
        if known is None:
            event(
                logging.WARNING, "destination_not_registered", destination=destination.name, advice="run `relay sync`"
            )
        elif (set(known.topics), known.on_dead) != (set(destination.topics), destination.on_dead):
            event(logging.WARNING, "destination_differs", destination=destination.name, advice="run `relay sync`")
    for name in registered.keys() - {d.name for d in destinations} - skipped:
        advice = with_copy_warning(
            "configure the destination or run `relay sync --retire`, unless a rollout is in progress"
        )
        event(logging.WARNING, "destination_not_configured", destination=name, advice=advice)
