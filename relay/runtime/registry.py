"""Reconciles a database's destination registry with the configuration, at startup and after each reload.

A replica adds its topics to the destinations that are already registered. With multiple databases, `relay sync` may
miss a database, so the replica also applies that sync itself. Topics are compared every minute too, because a
`relay sync` with another configuration can remove them at any time, and a test cleaner can empty the registry.
"""

import logging
import math
import time
from collections.abc import Callable, Mapping, Sequence

from relay.captures.declared import find_unapplied
from relay.captures.unapplied import explain_unapplied, is_never_captured
from relay.config import Settings
from relay.config.resolve import apply_synced_keys
from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.destinations.registry import Destinations
from relay.operator.destinations.subscribing import find_missing
from relay.operator.endpoints.catalog import mismatch_remedy
from relay.operator.multidb.missed_sync import catch_up
from relay.operator.subscriptions.store import SUBSCRIPTIONS, parse_subscriptions
from relay.rules.backoff import next_backoff_s
from relay.rules.matching.topics import find_uncovered
from relay.runtime.process import Process
from relay.runtime.subscriber import Subscriber
from relay.telemetry import event
from relay.text.copy_advice import with_copy_warning

# The backoff for retrying a rejected registry update. An update is rejected while `relay migrate` builds the indexes
# for endpoints, which takes only a moment in a new database.
_FIRST_RETRY_S, _MAX_RETRY_S = 0.5, 15.0
_TOPICS_EVERY_S = 60.0
# Limits on the reported destinations and topics, which keep the replica's heartbeat row small.
_MAX_DESTINATIONS, _MAX_TOPICS = 50, 20


class RegistryReconciler:
    """Implements the "registry" loop. Calls `on_synced` after it has changed the registry.

    `on_compared` receives two mappings: the configured topics that are missing from each registered destination, and
    the seconds for which each endpoint topic has been missing from the catalog. If `auto_sync` is false, a
    missed sync is only reported. The first step compares nothing unless the settings differ from
    `compared_settings`.
    """

    def __init__(
        self,
        process: Process,
        database: Database,
        subscriber: Subscriber,
        *,
        on_synced: Callable[[], None],
        on_compared: Callable[[Mapping[str, Sequence[str]], Mapping[str, float]], None],
        auto_sync: bool = True,
        compared_settings: Settings | None = None,
    ) -> None:
        self._auto_sync = auto_sync
        self._process = process
        self._database = database
        self._subscriber = subscriber
        self._on_synced = on_synced
        self._on_compared = on_compared
        self._is_first_step = True
        self._unregistered: set[str] = set()
        self._compared_settings = compared_settings
        self._sync_error: str | None = None
        self._retry_s = 0.0
        self._missing_since_s: dict[str, float] = {}

    async def step(self) -> float:
        """Reconciles the registry, and compares the topics. Returns the seconds until the next step."""
        # Read the configuration once, so that a reload during this step still counts as new in the next step.
        settings, destinations = self._process.settings, list(self._process.destinations.values())
        is_reloaded = settings is not self._compared_settings
        retry_s = await self._reconcile(settings, destinations)
        await self._subscriber.apply(self._database)
        if is_reloaded or not self._is_first_step:
            await self._compare_topics(is_reported=is_reloaded)
        self._is_first_step = False
        return min(retry_s, _TOPICS_EVERY_S)

    async def _compare_topics(self, *, is_reported: bool) -> None:
        registered, configured = await Destinations(self._database).registered(), self._process.destinations
        uncovered = [
            (entry.name, topics[:_MAX_TOPICS])
            for entry in registered
            if entry.name in configured and (topics := find_uncovered(configured[entry.name].topics, entry.topics))
        ]
        section = self._process.settings.endpoints
        catalog = set(section.topics if section.enabled else ())
        [routed] = await self._database.transact(("routed_topics", {})) if catalog else [[]]
        missing_topics = catalog - {row.name for row in routed}
        self._on_compared(dict(uncovered[:_MAX_DESTINATIONS]), self._track_missing_topics(missing_topics))

        unregistered = set(configured) - {entry.name for entry in registered}
        if catalog and not routed:
            unregistered.add(ALL_ENDPOINTS)
        if unregistered - self._unregistered and not is_reported:
            await report_differences(self._database, self._process)
        self._unregistered = unregistered

    def _track_missing_topics(self, topics: set[str]) -> dict[str, float]:
        missing, now_s = sorted(topics)[:_MAX_TOPICS], time.monotonic()
        self._missing_since_s = {name: self._missing_since_s.get(name, now_s) for name in missing}
        return {name: now_s - since_s for name, since_s in self._missing_since_s.items()}

    async def _reconcile(self, settings: Settings, destinations: Sequence[Destination]) -> float:
        """Applies a missed `relay sync`, and logs remaining differences. Returns the seconds until a retry, or inf."""
        if settings is self._compared_settings and self._sync_error is None:
            return math.inf
        if self._auto_sync:
            await self._catch_up(settings, destinations)
        if settings is not self._compared_settings:
            await report_differences(self._database, self._process)
        self._compared_settings = settings
        self._retry_s = next_backoff_s(self._retry_s, _FIRST_RETRY_S, _MAX_RETRY_S) if self._sync_error else 0.0
        return self._retry_s or math.inf

    async def _catch_up(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        generation, actor = settings.registry.generation, self._process.locked_by
        started_with = self._process.endpoint_policy
        policy = None if started_with is None else apply_synced_keys(started_with, settings.endpoints)
        try:
            result = await catch_up(self._database, destinations, policy, generation=generation, actor=actor)
        except RelayError as error:
            if str(error) != self._sync_error:
                event(logging.ERROR, "database_not_synced", why=str(error))
            self._sync_error = str(error)
            return
        self._sync_error = None
        if result is None:
            return
        self._on_synced()
        for name, topics in result.dropped.items():
            event(logging.WARNING, "topics_dropped", destination=name, topics=topics)
        if not result.gaps:
            event(logging.INFO, "database_synced", generation=generation, from_generation=result.from_generation)
            return
        event(
            logging.WARNING,
            "database_synced",
            generation=generation,
            from_generation=result.from_generation,
            destinations=result.gaps,
            until=result.until.isoformat(),
            advice="these destinations missed jobs inserted before the time in `until`; see `relay backfill --help`",
        )


async def report_differences(database: Database, process: Process) -> None:
    """Logs where the registry differs from the configuration. Also logs if the configuration has no destination.

    Topics that this replica adds are no difference. Neither are omitted topics, whose jobs block nothing for long.
    """
    settings, destinations = process.settings, list(process.destinations.values())
    [rows] = await database.transact(SUBSCRIPTIONS)
    stored = parse_subscriptions(rows)
    added = find_missing(stored, process.wanted_topics, settings.registry.generation)
    registered = {name: each for name, each in stored.items() if name != ALL_ENDPOINTS and not each.retired}
    if message := await mismatch_remedy(database, configured=settings.endpoints.is_present):
        event(logging.WARNING, "endpoints_differ", advice=message)
    if not destinations and not settings.endpoints.is_present:
        event(logging.ERROR, "no_destinations", advice="specify the configuration file with --config or RELAY_CONFIG")
    for destination in destinations:
        entry = registered.get(destination.name)
        if entry is None:
            event(
                logging.WARNING, "destination_not_registered", destination=destination.name, advice="run `relay sync`"
            )
        elif entry.on_dead != destination.on_dead or {
            *entry.subscription.topics,
            *added.get(destination.name, ()),
        } != {*destination.topics, *entry.subscription.omitted}:
            event(logging.WARNING, "destination_differs", destination=destination.name, advice="run `relay sync`")
    for name in registered.keys() - {d.name for d in destinations} - process.invalid_destinations:
        advice = with_copy_warning(
            "configure the destination or run `relay sync --retire`, unless a rollout is in progress"
        )
        event(logging.WARNING, "destination_not_configured", destination=name, advice=advice)
    for step in filter(is_never_captured, await find_unapplied(database, settings.declared_captures())):
        event(logging.WARNING, "capture_not_applied", capture=step.topic, why=explain_unapplied(step))
