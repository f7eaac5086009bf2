"""Reads the catalogue of topics, and writes it for `relay sync`, which also enables endpoints."""

from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import RelayError
from relay.model.endpoints import CatalogueTopic, EndpointPolicy
from relay.rules.matching.topics import patterns_of
from relay.text.copy_advice import unless_copy
from relay.text.escaping import escaped


async def topics(database: Database) -> list[CatalogueTopic]:
    """Returns the catalogue as the database has it, by name."""
    [rows] = await database.transact(("catalogue", {}))
    return [row.into(CatalogueTopic) for row in rows]


async def obstacle(database: Database, policy: EndpointPolicy, *, generation: int) -> str | None:
    """Returns a sentence if `sync_catalogue` would be wrong now, with the remedy."""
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
            f"replicas of an earlier release are running ({', '.join(map(escaped, found.older))}) and would treat "
            "endpoint jobs as orphaned; upgrade all replicas first, then add the endpoints section"
        )
    return None


async def unserved(database: Database, *, configured: bool) -> str | None:
    """Returns the remedy if the database and a replica's configuration disagree on whether there are endpoints."""
    [[found]] = await database.transact(("endpoint_readiness", {}))
    if configured and (found.enabled is None or not found.indexed):
        return "run `relay migrate` and `relay sync` with a configuration that includes the endpoints section"
    if found.enabled and not configured:
        return "the database has endpoints; " + unless_copy(
            "add the endpoints section to this configuration, unless a rollout is in progress"
        )
    return None


async def refuse_obstacle(database: Database, policy: EndpointPolicy, *, generation: int) -> None:
    """Raises RelayError with the sentence of `obstacle`, if there is one."""
    if sentence := await obstacle(database, policy, generation=generation):
        raise RelayError(f"{sentence}; nothing was changed")


async def sync_catalogue(database: Database, policy: EndpointPolicy, *, generation: int, actor: str) -> bool:
    """Writes the settings and the catalogue, unless a higher generation has. Returns whether anything was changed."""
    wanted = [{**each._asdict(), "patterns": patterns_of(each.name)} for each in policy.topics]
    parameters = {
        "enabled": policy.enabled,
        "max_per_tenant": policy.max_per_tenant,
        "insecure_http": policy.insecure_http,
        "collect_disabled_s": float(policy.collect_disabled_s),
        "topics": as_jsonb(wanted),
        "generation": generation,
        "actor": actor,
    }
    _, changed = await database.transact(("registry_lock", {}), ("catalogue_write", parameters))
    return bool(changed)
