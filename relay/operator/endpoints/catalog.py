"""Reads and writes the catalog of topics that endpoints can subscribe to.

`relay sync` writes the catalog together with the endpoint settings, which is what enables endpoints in a database.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from relay.database.connection.pool import Database, Transaction
from relay.database.statements import Parameters, as_jsonb
from relay.errors import RelayError
from relay.model.endpoints import ALL_ENDPOINTS, CatalogTopic, EndpointPolicy
from relay.rules.matching.topics import matching_patterns
from relay.text.copy_advice import with_copy_warning


@dataclass(frozen=True, slots=True)
class Catalog:
    """The endpoint settings that are stored in the database, and the topics by name."""

    enabled: bool
    max_per_tenant: int
    insecure_http: bool
    collect_disabled_s: float
    generation: int
    topics: Mapping[str, CatalogTopic]

    @classmethod
    def from_policy(cls, policy: EndpointPolicy, generation: int) -> Self:
        """Returns the catalog that `relay sync` writes for `policy`."""
        return cls(
            enabled=policy.enabled,
            max_per_tenant=policy.max_per_tenant,
            insecure_http=policy.insecure_http,
            collect_disabled_s=float(policy.collect_disabled_s),
            generation=generation,
            topics={topic.name: topic for topic in policy.topics},
        )

    @property
    def routed(self) -> list[str]:
        """The names of the topics whose jobs are routed to endpoints."""
        return list(self.topics) if self.enabled else []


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
    _, _, changed = await database.transact(
        ("registry_lock", {}),
        ("kept_topics_cancel", {"destinations": [ALL_ENDPOINTS]}),
        ("catalog_write", _write_parameters(Catalog.from_policy(policy, generation), actor)),
    )
    return bool(changed)


async def read_catalog(transaction: Transaction) -> Catalog | None:
    """Returns the stored catalog, or None if it was never written."""
    settings, topics = await transaction.fetch("catalog_setting", {}), await transaction.fetch("catalogue", {})
    return settings[0].into(Catalog, topics={row.name: row.into(CatalogTopic) for row in topics}) if settings else None


async def write_catalog(transaction: Transaction, catalog: Catalog, *, actor: str) -> bool:
    """Like `sync_catalog`, but for a replica that has run registry_lock.sql. Cancels no removal of kept topics."""
    return bool(await transaction.fetch("catalog_write", _write_parameters(catalog, actor)))


def _write_parameters(catalog: Catalog, actor: str) -> Parameters:
    topics = [{**topic._asdict(), "patterns": matching_patterns(topic.name)} for topic in catalog.topics.values()]
    return {
        "enabled": catalog.enabled,
        "max_per_tenant": catalog.max_per_tenant,
        "insecure_http": catalog.insecure_http,
        "collect_disabled_s": catalog.collect_disabled_s,
        "topics": as_jsonb(topics),
        "generation": catalog.generation,
        "actor": actor,
    }
