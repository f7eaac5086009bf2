"""Reads and writes the catalog of topics that endpoints can subscribe to.

`relay sync` writes the catalog together with the endpoint settings, which is what enables endpoints in a database.
"""

from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import RelayError
from relay.model.endpoints import CatalogTopic, EndpointPolicy
from relay.rules.matching.topics import matching_patterns
from relay.text.copy_advice import with_copy_warning
from relay.text.escaping import printable


async def list_topics(database: Database) -> list[CatalogTopic]:
    """Returns the topics of the stored catalog, ordered by name."""
    [rows] = await database.transact(("catalogue", {}))
    return [row.into(CatalogTopic) for row in rows]


async def sync_error(database: Database, policy: EndpointPolicy, *, generation: int) -> str | None:
    """Returns a message that explains why the catalog must not be synced now, or None if it can be."""
    [[readiness]] = await database.transact(("endpoint_readiness", {}))
    if readiness.generation > generation:
        return (
            f"the catalog has generation {readiness.generation}, but this configuration has registry.generation "
            f"{generation}: a newer deployment wrote the catalog"
        )
    if not policy.enabled:
        return None
    if not readiness.indexed:
        return "endpoints need two more indexes: run `relay migrate` with this configuration to build them"
    if readiness.older:
        return (
            f"replicas of an earlier release are running ({', '.join(map(printable, readiness.older))}) and would "
            "treat endpoint jobs as orphaned; upgrade all replicas first, then add the endpoints section"
        )
    return None


async def mismatch_remedy(database: Database, *, configured: bool) -> str | None:
    """Returns advice if the database and the configuration disagree about whether endpoints are enabled, else None."""
    [[readiness]] = await database.transact(("endpoint_readiness", {}))
    if configured and (readiness.enabled is None or not readiness.indexed):
        return "run `relay migrate` and `relay sync` with a configuration that includes the endpoints section"
    if readiness.enabled and not configured:
        return "the database has endpoints; " + with_copy_warning(
            "add the endpoints section to this configuration, unless a rollout is in progress"
        )
    return None


async def require_syncable(database: Database, policy: EndpointPolicy, *, generation: int) -> None:
    """Raises RelayError if `sync_error` finds a reason not to sync the catalog."""
    if message := await sync_error(database, policy, generation=generation):
        raise RelayError(f"{message}; nothing was changed")


async def sync_catalog(database: Database, policy: EndpointPolicy, *, generation: int, actor: str) -> bool:
    """Writes the endpoint settings and the topic catalog, and returns whether anything changed.

    Does nothing if the stored catalog has a higher `generation`, which means that a newer deployment wrote it.
    """
    topics = [{**topic._asdict(), "patterns": matching_patterns(topic.name)} for topic in policy.topics]
    parameters = {
        "enabled": policy.enabled,
        "max_per_tenant": policy.max_per_tenant,
        "insecure_http": policy.insecure_http,
        "collect_disabled_s": float(policy.collect_disabled_s),
        "topics": as_jsonb(topics),
        "generation": generation,
        "actor": actor,
    }
    _, changed = await database.transact(("registry_lock", {}), ("catalog_write", parameters))
    return bool(changed)
