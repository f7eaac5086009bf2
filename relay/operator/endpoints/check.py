"""The part of `relay check` that compares the `endpoints` configuration section with the database."""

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
    """Reports an error if the database has endpoints enabled. For configurations without an `endpoints` section."""
    [setting] = await database.transact(("endpoint_setting", {}))
    if not any(row.enabled for row in setting):
        return []
    advice = with_copy_warning("add the section, with the same settings as any other service that uses this database")
    message = (
        "enabled in the database, but this configuration has no endpoints section, so its replicas would not deliver "
        f"to endpoints: {advice}; to stop customer webhooks for all services instead, see "
        "docs/operate/endpoints.md#turn-endpoints-off"
    )
    return [("fault", message)]


async def check_configured(database: Database, policy: EndpointPolicy, *, generation: int) -> list[Result]:
    """Returns two check results: one for the topic catalog and one for the encryption keys."""
    setting, keys = await database.transact(("endpoint_setting", {}), ("endpoint_keys", {}))
    return [await _check_catalog(database, policy, setting, generation), _check_keys(keys, Keyring(policy.keys).ids)]


async def _check_catalog(database: Database, policy: EndpointPolicy, setting: Sequence[Row], generation: int) -> Result:
    if message := await catalog.sync_error(database, policy, generation=generation):
        return "fault", f"`relay sync` would fail: {message}"
    if not setting:
        return "warning", "not in the database yet; run `relay sync`"
    names = ("enabled", "max_per_tenant", "insecure_http", "collect_disabled_s")
    differences = [name for name in names if getattr(setting[0], name) != getattr(policy, name)]
    stored = await catalog.list_topics(database)
    differences += sorted({f"topic {topic.name}" for topic in {*policy.topics} ^ {*stored}})
    if differences:
        advice = "run `relay sync`"
        if extra := sorted({topic.name for topic in stored} - {topic.name for topic in policy.topics}):
            command = " --drop-topic ".join(["relay sync", *extra])
            advice = f"if another service uses this database, add its topics to endpoints.topics; else run `{command}`"
        return "warning", f"the database differs from this configuration in {', '.join(differences)}; {advice}"
    return "ok", f"the catalog of {pluralize(len(policy.topics), 'topic')} matches the configuration"


def _check_keys(counts: Sequence[Row], key_ids: Sequence[str]) -> Result:
    if missing := [row for row in counts if row.key_id not in key_ids]:
        endpoint_count, keys = sum(row.endpoints for row in missing), ", ".join(row.key_id for row in missing)
        return "fault", (
            f"endpoints.keys is missing the key for {pluralize(endpoint_count, 'endpoint')} ({keys}), so a replica "
            f"with this configuration could not deliver to them; {with_copy_warning('restore that key')}"
        )
    if on_older_keys := sum(row.endpoints for row in counts if row.key_id != key_ids[0]):
        return "ok", (
            f"a key other than the first still encrypts {pluralize(on_older_keys, 'endpoint')}; run "
            "`relay endpoint rekey` to switch to the first key"
        )
    return "ok", f"the first key encrypts every endpoint ({sum(row.endpoints for row in counts):,})"
