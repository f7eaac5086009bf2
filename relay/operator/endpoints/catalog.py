"""Reads and writes the catalog of topics that endpoints can subscribe to.

`relay sync` writes the catalog together with the endpoint settings, which is what enables endpoints in a database.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from relay.database.connection.pool import Database, Transaction
from relay.database.statements import Parameters, as_jsonb
from relay.errors import RelayError
from relay.model.endpoints import ALL_ENDPOINTS, CatalogTopic, EndpointPolicy
from relay.model.subscription import Subscription
from relay.operator.subscriptions.store import SUBSCRIPTIONS, parse_subscriptions, sync_state_statement
from relay.rules.matching.subscriptions import after_migrate, after_sync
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


class CatalogChange(NamedTuple):
    """The result of `sync_catalog`. `kept` lists the topics that stay routed although the configuration stops them."""

    changed: bool
    dropped: list[str]
    kept: list[str]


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


async def sync_catalog(
    database: Database,
    policy: EndpointPolicy,
    *,
    generation: int,
    actor: str,
    drop: Collection[str] = (),
    adds_only: bool = False,
) -> CatalogChange:
    """Writes the endpoint settings and the topic catalog, unless a newer deployment has used a higher `generation`.

    A topic that `policy` lacks stays in the catalog while endpoints subscribe to it, unless it is in `drop`. If
    `adds_only` is true, no topic is removed and endpoints are not disabled.
    """
    configured = Catalog.from_policy(policy, generation)
    # Plan without the lock first, so that a start with nothing to change does not wait for it.
    async with database.transaction() as transaction:
        plan = await _plan(transaction, configured, drop, adds_only=adds_only)
    changed = False
    if plan.before != plan.after:
        async with database.transaction() as transaction:
            await transaction.fetch("registry_lock", {})
            plan = await _plan(transaction, configured, drop, adds_only=adds_only)
            catalog, subscription = plan.after
            changed = await write_catalog(transaction, catalog, actor=actor)
            await transaction.fetch(*sync_state_statement({ALL_ENDPOINTS: subscription}, {}))
    return _describe_change(plan, configured, changed=changed)


async def preview_catalog(
    database: Database, policy: EndpointPolicy, *, generation: int, drop: Collection[str]
) -> CatalogChange:
    """Dry run of `sync_catalog`. As there, a new generation alone is no change."""
    configured = Catalog.from_policy(policy, generation)
    async with database.transaction() as transaction:
        plan = await _plan(transaction, configured, drop, adds_only=False)
    (stored, _), (catalog, _) = plan
    return _describe_change(
        plan, configured, changed=stored is None or replace(stored, generation=generation) != catalog
    )


def _describe_change(plan: _Plan, configured: Catalog, *, changed: bool) -> CatalogChange:
    (_, before), (catalog, after) = plan
    kept = set(catalog.routed).difference(configured.routed)
    return CatalogChange(changed, sorted(set(before.topics).difference(after.topics)), sorted(kept))


class _Plan(NamedTuple):
    before: tuple[Catalog | None, Subscription]
    after: tuple[Catalog, Subscription]


async def _plan(transaction: Transaction, configured: Catalog, drop: Collection[str], *, adds_only: bool) -> _Plan:
    stored, names = await read_catalog(transaction), list(configured.topics)
    if stored is None:
        return _Plan((None, Subscription()), (configured, after_sync(Subscription(), names)))
    before = parse_subscriptions(await transaction.fetch(*SUBSCRIPTIONS))[ALL_ENDPOINTS].subscription
    before = before._replace(topics=tuple(sorted(before.topics)))
    if stored.generation > configured.generation:
        return _Plan((stored, before), (stored, before))
    if adds_only:
        is_staying_enabled = stored.enabled and not configured.enabled
        after = after_migrate(before, [name for name in names if name in stored.topics or not is_staying_enabled])
        configured = replace(configured, enabled=configured.enabled or stored.enabled)
    else:
        omitted = [name for name in stored.topics if name not in configured.topics and name not in drop]
        received = await transaction.fetch("catalog_received", {"topics": omitted})
        after = after_sync(before, names, kept=[row.name for row in received])
    known = {**stored.topics, **configured.topics}
    catalog = replace(configured, topics={name: known[name] for name in after.topics})
    return _Plan((stored, before), (catalog, after._replace(topics=tuple(sorted(after.topics)))))


async def read_catalog(transaction: Transaction) -> Catalog | None:
    """Returns the stored catalog, or None if it was never written."""
    settings, topics = await transaction.fetch("catalog_setting", {}), await transaction.fetch("catalogue", {})
    return settings[0].into(Catalog, topics={row.name: row.into(CatalogTopic) for row in topics}) if settings else None


async def write_catalog(transaction: Transaction, catalog: Catalog, *, actor: str) -> bool:
    """Replaces the stored catalog, and returns whether anything changed. Run registry_lock.sql first."""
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
