"""Writes a replica's topics to one database's registry at startup, and its changed topics and URLs after a reload."""

import contextlib
import logging
from collections.abc import Iterable, Mapping

from relay.config.resolve import apply_synced_keys
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database
from relay.database.connection.session import Session
from relay.model.destination import Destination
from relay.operator.destinations.reused_names import find_changed_urls, find_reused, record_urls, sort_out_old_jobs
from relay.operator.destinations.subscribing import find_missing, subscribe
from relay.operator.subscriptions.store import SUBSCRIPTIONS, StoredSubscription, parse_subscriptions
from relay.runtime.process import Process
from relay.telemetry import event


class Subscriber:
    """Outlives the database's awake periods, so that waking the database does not read the registry again."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._subscribed: object = None
        # Only a reload's URLs are recorded. A deployment runs a sync, whereas a starting replica may be outdated.
        self._urls = {name: each.url for name, each in process.destinations.items()}
        self._moved: list[Destination] = []
        # The registry as of the last check, until `apply` has looked for reused names in it.
        self._unsorted: dict[str, StoredSubscription] = {}
        #: Whether the last check found a topic to add or a URL to record. A sleeping database must then wake.
        self.has_work = False

    async def check(self, database: Database | Session) -> None:
        """Updates `has_work`. Takes no lock, and runs no query once the current topics are subscribed."""
        wanted = self._process.wanted_topics, self._process.settings.registry.generation
        moved = [each for name, each in self._process.destinations.items() if each.url != self._urls.get(name)]
        if (wanted == self._subscribed and not moved) or self._process.settings is self._process.outdated_settings:
            self.has_work = False
            return
        [rows] = await database.transact(SUBSCRIPTIONS)
        stored = parse_subscriptions(rows)
        self._unsorted = {name: each for name, each in stored.items() if each.retired}
        missing = find_missing(stored, *wanted)
        unrecorded = find_changed_urls(moved, stored, wanted[1])
        self._moved = [each for each in moved if each.name in unrecorded]
        self._urls |= {each.name: each.url for each in moved if each.name not in unrecorded}
        self.has_work = bool(unrecorded) or any(not stored[name].is_backfilling for name in missing)
        self._subscribed = None if missing else wanted

    async def apply(self, database: Database) -> None:
        """Adds the missing topics. Raises one of CONFLICT_ERRORS if the registry is locked."""
        await self.check(database)
        await _set_aside(database, self._process.destinations.values(), self._unsorted, self._process.locked_by)
        self._unsorted = {}
        if not self.has_work:
            return
        process, settings = self._process, self._process.settings
        if self._moved:
            await record_urls(database, self._moved, settings.registry.generation)
        policy = process.endpoint_policy and apply_synced_keys(process.endpoint_policy, settings.endpoints)
        added = await subscribe(
            database,
            process.wanted_topics,
            policy.topics if policy else (),
            generation=settings.registry.generation,
            actor=process.locked_by,
        )
        for name, topics in added.items():
            event(logging.INFO, "topics_added", destination=name, topics=topics)
        await self.check(database)
        self._unsorted = {}


async def prepare_new_destinations(database: Database, added: Iterable[Destination], actor: str) -> None:
    """Runs before a reload adds destinations, whose jobs are claimed immediately. `Subscriber.apply` retries."""
    with contextlib.suppress(*DATABASE_ERRORS):
        [rows] = await database.transact(SUBSCRIPTIONS)
        await _set_aside(database, added, parse_subscriptions(rows), actor)


async def _set_aside(
    database: Database, destinations: Iterable[Destination], stored: Mapping[str, StoredSubscription], actor: str
) -> None:
    """Protects a retired name's jobs from a replica that reuses the name before the sync."""
    for moved in await sort_out_old_jobs(database, find_reused(destinations, stored), stored, inherit=(), actor=actor):
        event(logging.WARNING, "sync_warning", text=moved.message)
