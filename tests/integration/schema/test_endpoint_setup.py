"""How `relay migrate` and `relay sync` set up customer endpoints, and how endpoints survive a dump and restore."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from psycopg import errors, sql

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.local.sandbox import Sandbox
from tests.integration.schema.privileges import allowed_statements, is_denied
from tests.integration.schema.tenants import add, call, publish, until_blocked, write_catalog
from tests.support.endpoints.installation import KEY, SECTION, enable
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.queries import Connection, column, rows, value
from tests.support.schema.dump_restore import dump, restore
from tests.support.schema.rows import connected, insert, subscribe

INDEXES = """
SELECT indexrelid::regclass::text, indisvalid FROM pg_index
 WHERE indexrelid IN (to_regclass('outbox.job_tenant'), to_regclass('outbox.job_endpoint_due')) ORDER BY 1
"""
BUILT = [("outbox.job_endpoint_due", True), ("outbox.job_tenant", True)]
TOPICS = "SELECT name FROM outbox.topic ORDER BY name"


@pytest.fixture
async def owner(copy: str) -> AsyncIterator[Connection]:
    async with connected(copy) as connection:
        yield connection


@pytest.fixture
def installation(sandbox: Sandbox, tmp_path: Path, copy: str) -> Installation:
    """An installation with endpoints configured, on which `relay migrate` and `relay sync` have not run yet."""
    installation = Installation(sandbox, tmp_path, copy)
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure({"billing": {"url": "https://billing.example/"}}, endpoints=SECTION)
    return installation


async def assert_sync_is_refused(installation: Installation, owner: Connection, why: str) -> None:
    done = await installation.command("sync")
    assert (done.code != 0, why in done.error) == (True, True), done.error
    assert await column(owner, "SELECT name FROM outbox.destination") == []


async def test_migrate_builds_the_endpoint_indexes_and_check_schema_accepts_the_result(
    installation: Installation, owner: Connection
) -> None:
    assert await rows(owner, INDEXES) == []
    assert (await installation.command("migrate")).code == 0
    assert await rows(owner, INDEXES) == BUILT
    checked = await installation.command("check", "--schema")
    assert checked.code == 0, checked.output


async def test_migrate_check_fails_until_the_endpoint_indexes_are_built(
    installation: Installation, owner: Connection
) -> None:
    before = await installation.command("migrate", "--check")
    assert (before.code, await rows(owner, INDEXES)) == (1, [])
    assert load_migrations()[-1].name in before.output
    assert "(job_tenant, job_endpoint_due); run `relay migrate` with this configuration" in before.output
    await installation.command("migrate")
    assert (await installation.command("migrate", "--check")).code == 0


async def test_migrate_check_requires_no_endpoint_indexes_without_an_endpoints_section(
    installation: Installation,
) -> None:
    installation.configure({"billing": {"url": "https://billing.example/"}})
    done = await installation.command("migrate", "--check")
    assert (done.code, done.output) == (0, f"the schema is at {load_migrations()[-1].name}\n")


async def test_migrate_rebuilds_an_endpoint_index_left_invalid_by_a_canceled_build(
    copy: str, installation: Installation, owner: Connection
) -> None:
    async with connected(copy) as builder, connected(copy) as producer, producer.transaction():
        await insert(producer)
        build = asyncio.create_task(builder.execute("CREATE INDEX CONCURRENTLY job_tenant ON outbox.job (tenant, id)"))
        await until_blocked(owner, builder)
        await builder.cancel_safe()
        with pytest.raises(errors.QueryCanceled):
            await build
    assert await rows(owner, INDEXES) == [("outbox.job_tenant", False)]
    await assert_sync_is_refused(installation, owner, "run `relay migrate`")
    assert (await installation.command("migrate", "--check")).code == 1
    await migrate(copy, endpoints=True)
    assert await rows(owner, INDEXES) == BUILT


async def test_sync_fails_without_the_endpoint_indexes(installation: Installation, owner: Connection) -> None:
    await assert_sync_is_refused(installation, owner, "endpoints need two more indexes: run `relay migrate`")
    assert await column(owner, TOPICS) == []


async def test_sync_rejects_a_config_generation_older_than_the_topic_catalog(
    installation: Installation, owner: Connection
) -> None:
    await enable(installation, {"topics": {"newer": {}}}, registry={"generation": 2})
    installation.configure({}, endpoints=SECTION, registry={"generation": 1})
    await assert_sync_is_refused(installation, owner, "the catalog has generation 2")
    assert await column(owner, TOPICS) == ["newer"]


async def test_sync_lists_the_topics_removed_from_the_catalog(installation: Installation) -> None:
    await enable(installation, {"topics": {"order.paid": {}, "user.added": {}}})
    installation.configure({}, endpoints=SECTION)
    assert "endpoints no longer receive user.added\n" in (await installation.command("sync")).output


@pytest.mark.parametrize("options", [(), ("--drop-topic", "user.added")], ids=["kept", "dropped"])
async def test_sync_counts_the_endpoint_jobs_of_a_removed_topic(
    installation: Installation, owner: Connection, options: tuple[str, ...]
) -> None:
    await enable(installation, {"topics": {"order.paid": {}, "user.added": {}}})
    await owner.execute("""
        SELECT outbox.add_endpoint('acme', 'https://example.com/' || n) FROM generate_series(1, 2) n;
        INSERT INTO outbox.job (tenant, topic, payload)
        VALUES ('acme', 'user.added', '{}'), ('acme', 'order.paid', '{}')""")
    installation.configure({}, endpoints=SECTION)
    assert "endpoints have 2 waiting jobs with the topic user.added;" in await installation.succeed("sync", *options)


@pytest.mark.parametrize("role", ["outbox_endpoints", "outbox_reader"])
async def test_endpoints_and_reader_roles_can_read_endpoint_state_but_not_credentials(
    copy: str, owner: Connection, tmp_path: Path, role: str
) -> None:
    await migrate(copy, endpoints=True)
    await write_catalog(copy, tmp_path)
    await add(owner, headers='{"A": "a-token"}', secret="a-secret-token")
    names = await column(owner, "SELECT attname FROM pg_attribute WHERE attrelid = 'outbox.endpoint'::regclass")
    await owner.execute(f"SET ROLE {role}".encode())
    readable = {
        name: await value(owner, query)
        for name in names
        if not await is_denied(
            owner, query := sql.SQL("SELECT {}::text FROM outbox.endpoint").format(sql.Identifier(name))
        )
    }
    assert readable.keys() >= {"name", "tenant", "origin", "state"}
    assert not readable.keys() & {"sealed", "unsealed"}
    assert "token" not in str(readable)


async def test_outbox_endpoints_role_can_change_endpoints_only_through_the_sql_functions(
    copy: str, owner: Connection, tmp_path: Path
) -> None:
    await migrate(copy, endpoints=True)
    await write_catalog(copy, tmp_path)
    await owner.execute("SET ROLE outbox_endpoints")
    name = await add(owner)
    await call(owner, "change_endpoint", tenant="acme", name=name, state="paused")
    others = [
        "UPDATE outbox.endpoint SET state = 'active'",
        "DELETE FROM outbox.endpoint",
        "INSERT INTO outbox.endpoint DEFAULT VALUES",
        "INSERT INTO outbox.topic DEFAULT VALUES",
        "UPDATE outbox.endpoint_setting SET insecure_http = true",
        "SELECT payload FROM outbox.job",
        "INSERT INTO outbox.job (topic, payload) VALUES ('x', '{}')",
    ]
    assert await allowed_statements(owner, others) == []
    assert await call(owner, "delete_endpoint", tenant="acme", name=name)


async def test_enqueue_ordered_keeps_its_grants_when_a_migration_adds_the_tenant_argument(new_database: str) -> None:
    grants = """
        SELECT a.grantee::regrole::text, a.is_grantable FROM pg_proc p, aclexplode(p.proacl) a
         WHERE p.oid = 'outbox.enqueue_ordered'::regproc ORDER BY 1
    """
    await migrate(new_database, load_migrations()[:42])
    async with connected(new_database) as connection:
        await connection.execute("GRANT EXECUTE ON FUNCTION outbox.enqueue_ordered TO schema_reader WITH GRANT OPTION")
        before = await rows(connection, grants)
        await migrate(new_database)
        assert await rows(connection, grants) == before
        assert ("schema_reader", True) in before


@pytest.mark.parametrize("data_only", [False, True], ids=["everything", "data only"])
async def test_dump_and_restore_preserve_endpoints_and_their_jobs(
    postgres: Postgres, copy: str, owner: Connection, new_database: str, tmp_path: Path, *, data_only: bool
) -> None:
    await migrate(copy, endpoints=True)
    await write_catalog(copy, tmp_path)
    await subscribe(owner, "billing", "order.*")
    _, deleted = await add(owner), await add(owner)
    await owner.execute("UPDATE outbox.endpoint SET unsealed = NULL, key_id = 'k', sealed = '\\x00ff'")
    await add(owner, "globex", topics="{order.paid}")
    for tenant in ("acme", "globex", None):
        for topic in ("order.paid", "invoice.sent", "internal"):
            await publish(owner, tenant, topic)
    await call(owner, "delete_endpoint", tenant="acme", name=deleted)
    if data_only:
        await migrate(new_database, endpoints=True)
    dump(postgres, copy, tmp_path / "dump", *(("--data-only", "--exclude-table=outbox.migration") if data_only else ()))
    restore(postgres, tmp_path / "dump", new_database)
    async with connected(new_database) as after:
        for table in ("job", "endpoint", "endpoint_chore", "endpoint_setting", "topic", "operation"):
            query = sql.SQL("SELECT to_jsonb(t)::text FROM {} t ORDER BY 1").format(sql.Identifier("outbox", table))
            assert await rows(after, query) == await rows(owner, query) != []
        assert await rows(after, INDEXES) == BUILT
