"""What `relay sync` would change in the registry and the endpoint topic catalog. Only reads, and locks nothing."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS, EndpointPolicy
from relay.operator.destinations.registry import Destinations
from relay.operator.destinations.remaining_jobs import RemainingJobs, count_remaining
from relay.operator.destinations.reused_names import find_reused
from relay.operator.endpoints.catalog import CatalogChange, preview_catalog
from relay.operator.subscriptions.removed_topics import RemovedTopicJobs, count_removed_topic_jobs
from relay.operator.subscriptions.store import StoredSubscription
from relay.rules.matching.listing import build_listing
from relay.rules.matching.topics import find_uncovered


@dataclass(frozen=True, slots=True)
class DestinationChange:
    """The topics that a destination would gain and lose. `on_dead` is None if that setting would stay as it is.

    `is_new` is true if the destination is unregistered or retired. The name `ep.*` stands for the topic catalog.
    """

    name: str
    is_new: bool
    added: list[str]
    dropped: list[str]
    on_dead: str | None = None


@dataclass(frozen=True, slots=True)
class RegistryPreview:
    """The planned changes. The fields that `SyncResult` also has mean the same as there.

    `earlier_jobs` counts the jobs that new destinations already have. `reused` names the destinations that would not
    get those jobs, because the name was retired with another URL.
    """

    destinations: list[DestinationChange]
    retired: list[str]
    not_configured: list[str]
    catalogue: bool
    kept: list[str]
    waiting: list[RemovedTopicJobs]
    left: list[RemainingJobs]
    earlier_jobs: list[RemainingJobs]
    reused: list[str]


async def preview_sync(
    database: Database,
    destinations: Sequence[Destination],
    *,
    generation: int,
    retire: Sequence[str],
    endpoints: EndpointPolicy | None,
    drop_topics: Collection[str],
    inherit: Collection[str],
) -> RegistryPreview:
    """Dry run of `Destinations.sync`. Raises the same errors if that would be rejected."""
    registry = Destinations(database)
    registered, stored = await registry.validate_sync(destinations, generation, retire, endpoints)
    changes = [change for each in destinations if (change := _compare(each, stored.get(each.name)))]
    removed = {change.name: change.dropped for change in changes if change.dropped}
    new = [change.name for change in changes if change.is_new]

    catalog = CatalogChange(changed=False, dropped=[], kept=[])
    if endpoints is not None:
        catalog = await preview_catalog(database, endpoints, generation=generation, drop=drop_topics)
        before = stored[ALL_ENDPOINTS].subscription.topics if ALL_ENDPOINTS in stored else ()
        added = [topic.name for topic in endpoints.topics if topic.name not in before]
        if added or catalog.dropped:
            changes.append(DestinationChange(ALL_ENDPOINTS, ALL_ENDPOINTS not in stored, added, catalog.dropped))
        if unlisted := catalog.dropped + catalog.kept:
            removed[ALL_ENDPOINTS] = unlisted

    listing = build_listing(destinations, [topic.name for topic in endpoints.topics] if endpoints else ())
    active = {each.name for each in registered if not each.retired}
    jobs = count_remaining(await registry.status(), [*retire, *new]) if retire or new else []
    return RegistryPreview(
        destinations=changes,
        retired=sorted(active.intersection(retire)),
        not_configured=sorted(active - {each.name for each in destinations} - set(retire)),
        catalogue=catalog.changed,
        kept=catalog.kept,
        waiting=await count_removed_topic_jobs(database, removed, listing),
        left=[each for each in jobs if each.destination in retire],
        earlier_jobs=[each for each in jobs if each.destination in new],
        reused=[each.name for each in find_reused(destinations, stored) if each.name not in inherit],
    )


def _compare(destination: Destination, stored: StoredSubscription | None) -> DestinationChange | None:
    name, topics = destination.name, destination.topics
    if stored is not None and stored.is_backfilling:
        return None  # a sync leaves it alone
    if stored is None or stored.retired or not stored.is_synced:
        return DestinationChange(name, is_new=True, added=list(topics), dropped=[])
    before = stored.subscription.topics
    added, dropped = [topic for topic in topics if topic not in before], find_uncovered(before, topics)
    on_dead = destination.on_dead if destination.on_dead != stored.on_dead else None
    if set(before) == set(topics) and on_dead is None:
        return None
    return DestinationChange(name, is_new=False, added=added, dropped=dropped, on_dead=on_dead)
