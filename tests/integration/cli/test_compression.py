"""`relay compression`, and when `relay migrate` enables compression."""

import json

import pytest
from psycopg.conninfo import make_conninfo

from tests.integration.cli.running import SECRETS, Relay, configure
from tests.support.databases import run
from tests.support.heartbeats import keep_replicas_alive
from tests.support.markdown import snippet

INSERT = "INSERT INTO outbox.job (topic, payload) VALUES ('t', to_json(repeat('x', 5000)))"
COMPRESSED = "SELECT pg_column_compression(payload) IS NOT NULL FROM outbox.job ORDER BY id"
OLD_REPLICA = "INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations)"
OLD_REPLICA += " VALUES ('old', '1.16.0', now(), now(), '{billing}')"


@pytest.fixture
async def dsn(several):
    [dsn] = several("shop").values()
    async with keep_replicas_alive(dsn):
        yield dsn


async def checked(relay: Relay, dsn):
    lines = (await relay("check", "--json", RELAY_DATABASE_DSN=dsn)).lines
    return [(each["level"], each["sentence"]) for each in lines if each["subject"] == "compression"]


async def test_enable_and_disable_affect_only_new_jobs(relay: Relay, dsn):
    await run(dsn, INSERT)
    for action in ("enable", "disable"):
        result = await relay("compression", action, "--json", RELAY_DATABASE_DSN=dsn)
        assert result.json["enabled"] == (action == "enable")
        await run(dsn, INSERT)
    assert await run(dsn, COMPRESSED) == [(False,), (True,), (False,)]


async def test_documented_query_counts_the_compressed_jobs(relay: Relay, dsn):
    await run(dsn, INSERT)
    await relay("compression", "enable", RELAY_DATABASE_DSN=dsn)
    await run(dsn, INSERT)
    assert await run(dsn, snippet("docs/deploy/upgrading.md", "compressed")) == [(1,)]


async def test_enable_is_rejected_while_an_older_replica_runs(relay: Relay, dsn):
    await run(dsn, OLD_REPLICA)
    result = await relay("compression", "enable", RELAY_DATABASE_DSN=dsn)
    assert (result.code, "(old)" in result.err) == (5, True)
    assert (await relay("compression", RELAY_DATABASE_DSN=dsn)).out == "new payloads are stored uncompressed\n"


@pytest.mark.usefixtures("_roles")
async def test_enable_names_the_owner_if_the_user_cannot_alter_the_table(relay: Relay, dsn):
    result = await relay("compression", "enable", RELAY_DATABASE_DSN=make_conninfo(dsn, user="relay_plain"))
    assert (result.code, "relay_plain does not own the schema outbox; connect as" in result.err) == (5, True)


async def test_check_suggests_compression_only_when_no_older_replica_runs(relay: Relay, dsn):
    [(level, sentence)] = await checked(relay, dsn)
    assert (level, "`relay compression enable`" in sentence) == ("ok", True)
    await run(dsn, OLD_REPLICA)
    assert await checked(relay, dsn) == []


async def test_check_warns_about_an_older_replica_while_compression_is_enabled(relay: Relay, dsn):
    await relay("compression", "enable", RELAY_DATABASE_DSN=dsn)
    await run(dsn, OLD_REPLICA)
    assert [level for level, _ in await checked(relay, dsn)] == ["warning"]


async def test_migrate_enables_compression_only_when_it_creates_the_outbox(relay: Relay, new_database):
    await relay("migrate", RELAY_DATABASE_DSN=new_database)
    await run(new_database, INSERT)
    for command in (("compression", "disable"), ("migrate",)):
        assert (await relay(*command, RELAY_DATABASE_DSN=new_database)).code == 0
    await run(new_database, INSERT)
    assert await run(new_database, COMPRESSED) == [(True,), (False,)]


@pytest.mark.long
async def test_migrate_leaves_compression_off_with_multiple_databases(run_relay: Relay, configured, new_database):
    configure(configured, more=f"databases: {json.dumps({'named': {'north': {'dsn': new_database}}})}\n")
    variables = {"RELAY_CONFIG": str(configured), **SECRETS}
    assert (await run_relay("migrate", "--database", "north", **variables)).code == 0
    assert (await run_relay("compression", "--json", **variables)).json["enabled"] is False
    assert (await run_relay("compression", "enable", "--json", **variables)).json["enabled"] is True
