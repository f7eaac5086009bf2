"""Reads the catalogue of topics, and writes it for `relay sync`, which also enables endpoints."""

from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import RelayError
from relay.model.endpoints import CatalogTopic, EndpointPolicy
from relay.rules.matching.topics import matching_patterns
from relay.text.copy_advice import with_copy_warning
from relay.text.escaping import printable


async def list_topics(database: Database) -> list[CatalogTopic]:
    """Returns the catalogue as the database has it, by name."""
    [rows] = await database.transact(("catalogue", {}))
    return [row.into(CatalogTopic) for row in rows]


async def sync_error(database: Database, policy: EndpointPolicy, *, generation: int) -> str | None:
    """Returns a sentence if `sync_catalog` would be wrong now, with the remedy."""
    [[found]] = await database.transact(("endpoint_readiness", {}))
    if found.generation > generation:
        return (
            f"the catalog has generation {found.generation}, but this configuration has registry.generation "
            f"{generation}: a newer deployment wrote the catalog"
        )
    if not policy.enabled:
        return None
    if not found.indexed:
        return "endpoints need two more indexes: run `relay migrate` with this configuration to build them"
    if found.older:
        return (
            f"replicas of an earlier release are running ({', '.join(map(printable, found.older))}) and would treat "
            "endpoint jobs as orphaned; upgrade all replicas first, then add the endpoints section"
        )
    return None


async def mismatch_remedy(database: Database, *, configured: bool) -> str | None:
    """Returns the remedy if the database and a replica's configuration disagree on whether there are endpoints."""
    [[found]] = await database.transact(("endpoint_readiness", {}))
    if configured and (found.enabled is None or not found.indexed):
        return "run `relay migrate` and `relay sync` with a configuration that includes the endpoints section"
    if found.enabled and not configured:
        return "the database has endpoints; " + with_copy_warning(
            "add the endpoints section to this configuration, unless a rollout is in progress"
        )
    return None


async def require_syncable(database: Database, policy: EndpointPolicy, *, generation: int) -> None:
    """Raises RelayError with the sentence of `obstacle`, if there is one."""
    if sentence := await sync_error(database, policy, generation=generation):
        raise RelayError(f"{sentence}; nothing was changed")


async def sync_catalog(database: Database, policy: EndpointPolicy, *, generation: int, actor: str) -> bool:
    """Writes the settings and the catalogue, unless a higher generation has. Returns whether anything was changed."""
    wanted = [{**each._asdict(), "patterns": matching_patterns(each.name)} for each in policy.topics]
    parameters = {
        "enabled": policy.enabled,
        "max_per_tenant": policy.max_per_tenant,
        "insecure_http": policy.insecure_http,
        "collect_disabled_s": float(policy.collect_disabled_s),
        "topics": as_jsonb(wanted),
        "generation": generation,
        "actor": actor,
    }
    _, changed = await database.transact(("registry_lock", {}), ("catalog_write", parameters))
    return bool(changed)
