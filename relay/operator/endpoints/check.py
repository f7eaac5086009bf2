"""The part of `relay check` that compares the section `endpoints` with the database."""

from collections.abc import Sequence
from typing import Literal

from relay.config.endpoints.keyring import Keyring
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.endpoints import EndpointPolicy
from relay.operator.endpoints import catalog
from relay.text.copy_advice import with_copy_warning
from relay.text.counts import pluralize

Result = tuple[Literal["ok", "warning", "fault"], str]


async def check_unconfigured(database: Database) -> list[Result]:
    """Returns a fault if jobs are routed to endpoints, which a replica with this configuration would not send."""
    [setting] = await database.transact(("endpoint_setting", {}))
    if not any(row.enabled for row in setting):
        return []
    advice = with_copy_warning("add the section, with the same settings as any other service that uses this database")
    sentence = (
        "enabled in the database, but this configuration has no endpoints section, so its replicas would not deliver "
        f"to endpoints: {advice}; to stop customer webhooks for all services instead, see "
        "docs/operate/endpoints.md#turn-endpoints-off"
    )
    return [("fault", sentence)]


async def check_configured(database: Database, policy: EndpointPolicy, *, generation: int) -> list[Result]:
    """Returns a result for the catalogue, and one for the keys."""
    setting, keys = await database.transact(("endpoint_setting", {}), ("endpoint_keys", {}))
    return [await _catalogue(database, policy, setting, generation), _keys(keys, Keyring(policy.keys).ids)]


async def _catalogue(database: Database, policy: EndpointPolicy, setting: Sequence[Row], generation: int) -> Result:
    if sentence := await catalog.sync_error(database, policy, generation=generation):
        return "fault", f"`relay sync` would fail: {sentence}"
    if not setting:
        return "warning", "not in the database yet; run `relay sync`"
    names = ("enabled", "max_per_tenant", "insecure_http", "collect_disabled_s")
    differences = [name for name in names if getattr(setting[0], name) != getattr(policy, name)]
    stored = await catalog.list_topics(database)
    differences += sorted({f"topic {each.name}" for each in {*policy.topics} ^ {*stored}})
    if differences:
        advice = "run `relay sync`"
        if {each.name for each in stored} - {each.name for each in policy.topics}:
            advice = f"if another service uses this database, add its topics to endpoints.topics first; {advice}"
        return "warning", f"the database differs from this configuration in {', '.join(differences)}; {advice}"
    return "ok", f"the catalog of {pluralize(len(policy.topics), 'topic')} matches the configuration"


def _keys(counts: Sequence[Row], ids: Sequence[str]) -> Result:
    if missing := [row for row in counts if row.key_id not in ids]:
        number, keys = sum(row.endpoints for row in missing), ", ".join(row.key_id for row in missing)
        return "fault", (
            f"endpoints.keys is missing the key for {pluralize(number, 'endpoint')} ({keys}), so a replica with this "
            f"configuration could not deliver to them; {with_copy_warning('restore that key')}"
        )
    if older := sum(row.endpoints for row in counts if row.key_id != ids[0]):
        return "ok", (
            f"a key other than the first still encrypts {pluralize(older, 'endpoint')}; run `relay endpoint rekey` to "
            "switch to the first key"
        )
    return "ok", f"the first key encrypts every endpoint ({sum(row.endpoints for row in counts):,})"
