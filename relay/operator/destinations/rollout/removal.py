"""Removes the topics that a starting replica kept for other replicas.

Only these topics are removed, and nothing else is rewritten, because other replicas may have synced since that start.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from relay.database.connection.pool import Database, Transaction
from relay.database.statements import as_jsonb
from relay.model.endpoints import ALL_ENDPOINTS, EndpointPolicy
from relay.operator.destinations.rollout.publication import (
    Topics,
    read_kept_topics,
    read_other_topics,
    save_kept_topics,
)
from relay.operator.endpoints.catalog import read_catalog, write_catalog
from relay.rules.matching.topics import find_still_needed, find_uncovered


async def find_unneeded(database: Database, replica: str, configured: Topics) -> Topics | None:
    """Returns the kept topics that no running replica has, or None if `replica` has no kept topics left to wait for.

    `configured` contains the topics of `replica`, which removes topics only from the destinations listed there.
    """
    async with database.transaction() as transaction:
        kept, needed = await read_kept_topics(transaction), await read_other_topics(transaction, replica)
    pending = {name: find_uncovered(topics, configured[name]) for name, topics in kept.items() if name in configured}
    return {name: find_uncovered(topics, needed.get(name, ())) for name, topics in pending.items() if topics} or None


async def remove_kept_topics(
    database: Database,
    replica: str,
    name: str,
    topics: Collection[str],
    *,
    configured: Sequence[str],
    endpoints: EndpointPolicy | None,
) -> list[str]:
    """Removes kept `topics` from the destination `name`, or from the catalog. Returns the topics that it has lost.

    A topic stays if a `relay sync` has canceled its removal, if another replica needs it again, or if it is now in
    `configured`, this replica's current topics. `endpoints` is this replica's current policy.
    """
    async with database.transaction() as transaction:
        await transaction.fetch("registry_lock", {})
        kept = (await read_kept_topics(transaction)).get(name, ())
        needed = (await read_other_topics(transaction, replica)).get(name, ())
        before = await _read_topics(transaction, name)
        after = [topic for topic in before if topic not in kept or topic not in topics]
        # Removing `order.*` must leave `order.paid` for a replica that has only that topic.
        after += find_still_needed(before, after, configured)
        for_others = find_still_needed(before, after, needed)
        after += for_others
        if set(after) != set(before) and not await _write_topics(transaction, replica, name, after, endpoints):
            return []
        still_kept = [topic for topic in kept if topic not in topics]
        await transaction.fetch("kept_topics_cancel", {"destinations": [name]})
        await save_kept_topics(transaction, replica, {name: [*still_kept, *for_others]})
    return find_uncovered(before, after)


async def _read_topics(transaction: Transaction, name: str) -> Sequence[str]:
    if name == ALL_ENDPOINTS:
        return catalog.routed if (catalog := await read_catalog(transaction)) else ()
    rows = await transaction.fetch("registry", {})
    return next((row.topics for row in rows if row.name == name and not row.retired), ())


async def _write_topics(
    transaction: Transaction, replica: str, name: str, topics: Sequence[str], endpoints: EndpointPolicy | None
) -> bool:
    """Returns false if the destination cannot be changed yet, because it is being backfilled."""
    if name == ALL_ENDPOINTS and (stored := await read_catalog(transaction)):
        catalog = replace(stored, topics={topic: stored.topics[topic] for topic in topics})
        if not topics and endpoints is not None and not endpoints.enabled:
            catalog = replace(stored, enabled=False, topics={topic.name: topic for topic in endpoints.topics})
        return await write_catalog(transaction, catalog, actor=replica)
    [row] = [row for row in await transaction.fetch("registry", {}) if row.name == name]
    columns = {"names": [name], "topics": [as_jsonb(topics)], "on_dead": [row.on_dead]}
    return bool(await transaction.fetch("register", {**columns, "generation": row.generation, "actor": replica}))
