"""Adds a starting or reloaded replica's topics to the destinations that are already registered, and to the catalog."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from relay.database.connection.pool import Database
from relay.model.endpoints import ALL_ENDPOINTS, CatalogTopic
from relay.operator.endpoints.catalog import read_catalog, write_catalog
from relay.operator.subscriptions.store import (
    SUBSCRIPTIONS,
    StoredSubscription,
    parse_subscriptions,
    register_statement,
    sync_state_statement,
)
from relay.rules.matching.subscriptions import after_adding, find_additions


def find_missing(
    stored: Mapping[str, StoredSubscription], configured: Mapping[str, Sequence[str]], generation: int
) -> dict[str, list[str]]:
    """Returns the topics that a replica adds to each destination, including one whose backfill has to end first."""
    if any(each.generation > generation for each in stored.values()):
        return {}
    return {
        name: additions
        for name, each in stored.items()
        if each.is_synced
        and not each.retired
        and (additions := find_additions(each.subscription, configured.get(name, ())))
    }


async def subscribe(
    database: Database,
    configured: Mapping[str, Sequence[str]],
    catalog: Sequence[CatalogTopic],
    *,
    generation: int,
    actor: str,
) -> dict[str, list[str]]:
    """Adds the missing topics, and returns them by destination. `catalog` describes the configured endpoint topics.

    Raises one of CONFLICT_ERRORS, and changes nothing, if another session has locked the registry.
    """
    async with database.transaction(wait_for_locks=False) as transaction:
        await transaction.fetch("registry_lock", {})
        stored = parse_subscriptions(await transaction.fetch(*SUBSCRIPTIONS))
        missing = find_missing(stored, configured, generation)
        added = {name: topics for name, topics in missing.items() if not stored[name].is_backfilling}
        for name, topics in added.items():
            after = after_adding(stored[name].subscription, topics)
            await transaction.fetch(*sync_state_statement({name: after}, {name: stored[name].url_hash}))
            if name != ALL_ENDPOINTS:
                row = name, after.topics, stored[name].on_dead
                await transaction.fetch(*register_statement([row], generation=stored[name].generation, actor=actor))
            elif current := await read_catalog(transaction):
                new = {topic.name: topic for topic in catalog if topic.name in topics}
                await write_catalog(transaction, replace(current, topics={**current.topics, **new}), actor=actor)
    return added
