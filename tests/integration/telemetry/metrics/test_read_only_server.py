"""A server that a provider makes read-only is reported by a finding and a metric, until it is writable again."""

import contextlib
import json

import pytest
from psycopg.conninfo import make_conninfo

from tests.support.databases import connected
from tests.support.modes import SLEEPING
from tests.support.pooler import pgbouncer
from tests.support.queries import until

METRIC = "relay_database_read_only"


@contextlib.asynccontextmanager
async def read_only_server(dsn):
    async with connected(dsn) as admin:
        try:
            await admin.execute("ALTER SYSTEM SET default_transaction_read_only = on")
            await admin.execute("SELECT pg_reload_conf()")
            await until(admin, "SELECT current_setting('transaction_read_only')::boolean")
            yield
        finally:
            await admin.execute("ALTER SYSTEM RESET default_transaction_read_only")
            await admin.execute("SELECT pg_reload_conf()")
            await until(admin, "SELECT NOT current_setting('transaction_read_only')::boolean")


def shows(value):
    return lambda scrape: METRIC in scrape.names and scrape.value(METRIC) == value


async def finding_codes(installation):
    return [each["code"] for each in json.loads(await installation.succeed("status", "--json"))["findings"]]


async def read_only_lines(installation):
    return [line for line in (await installation.command("check")).output.splitlines() if "cannot insert" in line]


@pytest.mark.parametrize(
    "path", ["direct", pytest.param("pooled", marks=[pytest.mark.needs("pgbouncer"), pytest.mark.long])]
)
async def test_read_only_server_is_reported_until_it_is_writable_again(
    installation, web, receiver, database, sandbox, path
):
    with pgbouncer(sandbox, database) if path == "pooled" else contextlib.nullcontext(installation.dsn) as dsn:
        installation.heartbeat_s = 0.2
        installation.configure({"shop": {"url": receiver.url()}}, database={"dsn": dsn})
        await installation.succeed("sync")
        await installation.start()
        await web.wait_for_scrape(shows(0))
        async with read_only_server(database):
            await web.wait_for_scrape(shows(1))
            assert await finding_codes(installation) == ["database_read_only"]
            assert [(await web.get(probe))[0] for probe in ("/livez", "/readyz")] == [200, 200]
        await web.wait_for_scrape(shows(0))
        assert await finding_codes(installation) == []


async def test_metric_follows_a_sleeping_database_without_waking_it(installation, web, receiver, several):
    [dsn] = several("north").values()
    installation.configure({"shop": {"url": receiver.url()}}, database={"dsn": dsn, **SLEEPING})
    await installation.succeed("sync")
    replica = await installation.start()
    await web.wait_for_scrape(shows(0))
    async with read_only_server(dsn):
        await web.wait_for_scrape(shows(1))
    await web.wait_for_scrape(shows(0))
    assert replica.logged("database_awake") == []


async def test_check_reports_a_read_only_server_once_with_a_fix_that_needs_no_superuser(installation, database):
    installation.configure({})
    async with read_only_server(database):
        [line] = await read_only_lines(installation)
    assert "in your provider's settings" in line


async def test_read_only_connection_string_is_not_reported(installation, database):
    installation.configure({}, database={"dsn": make_conninfo(database, options="-c default_transaction_read_only=on")})
    assert "database_read_only" not in await finding_codes(installation)
    assert await read_only_lines(installation) == []


async def test_connection_rejected_by_target_session_attrs_names_both_causes(installation, database):
    installation.configure({}, database={"dsn": make_conninfo(database, target_session_attrs="read-write")})
    async with read_only_server(database):
        done = await installation.command("status")
    assert (done.code, "disk" in done.error, "switchover" in done.error) == (3, True, True)


@pytest.mark.parametrize("mode", [{}, SLEEPING], ids=["awake", "sleeping"])
async def test_read_only_default_is_not_reported_while_a_producer_overrides_it(
    installation, web, receiver, several, mode
):
    [dsn] = several("north").values()
    installation.heartbeat_s = 0.2
    installation.configure({"shop": {"url": receiver.url()}}, database={"dsn": dsn, **mode})
    await installation.succeed("sync")
    await installation.start()
    async with connected(dsn) as admin:
        name = admin.info.dbname
        await admin.execute("CREATE ROLE exempt_shop LOGIN IN ROLE outbox_producer")
        await admin.execute("CREATE ROLE other_databases_shop LOGIN IN ROLE outbox_producer")
        try:
            await admin.execute(f"REVOKE CONNECT ON DATABASE {name} FROM PUBLIC")
            await admin.execute(f"GRANT CONNECT ON DATABASE {name} TO exempt_shop")
            await admin.execute(f"ALTER DATABASE {name} SET default_transaction_read_only = on")
            # Neither override lets a producer write: one is a superuser's, and the other is itself overridden.
            await admin.execute(f"ALTER ROLE CURRENT_USER IN DATABASE {name} SET default_transaction_read_only = off")
            await admin.execute(f"ALTER ROLE exempt_shop IN DATABASE {name} SET default_transaction_read_only = on")
            await admin.execute("ALTER ROLE exempt_shop SET default_transaction_read_only = off")
            await web.wait_for_scrape(shows(1))
            await admin.execute(f"ALTER ROLE exempt_shop IN DATABASE {name} RESET ALL")
            assert "database_read_only" not in await finding_codes(installation)
            assert await read_only_lines(installation) == []
            await web.wait_for_scrape(shows(0))
        finally:
            await admin.execute("DROP OWNED BY exempt_shop; DROP ROLE exempt_shop, other_databases_shop")


async def test_check_reports_a_read_only_default_that_only_some_producers_override(installation, several):
    [dsn] = several("north").values()
    installation.configure({}, database={"dsn": dsn})
    async with connected(dsn) as admin:
        await admin.execute("CREATE ROLE exempt_batch LOGIN IN ROLE outbox_producer")
        await admin.execute("CREATE ROLE blocked_shop LOGIN IN ROLE outbox_producer")
        try:
            await admin.execute("ALTER ROLE exempt_batch SET default_transaction_read_only = off")
            await admin.execute(f"ALTER DATABASE {admin.info.dbname} SET default_transaction_read_only = on")
            [line] = await read_only_lines(installation)
        finally:
            await admin.execute("DROP ROLE exempt_batch, blocked_shop")
    assert "RESET default_transaction_read_only" in line


async def test_check_reports_a_read_only_default_that_blocks_a_superuser_in_outbox_producer(installation, several):
    [dsn] = several("north").values()
    installation.configure({}, database={"dsn": dsn})
    async with connected(dsn) as admin:
        await admin.execute("CREATE ROLE exempt_job LOGIN IN ROLE outbox_producer")
        await admin.execute("CREATE ROLE blocked_superuser LOGIN SUPERUSER IN ROLE outbox_producer")
        try:
            await admin.execute("ALTER ROLE exempt_job SET default_transaction_read_only = off")
            await admin.execute(f"ALTER DATABASE {admin.info.dbname} SET default_transaction_read_only = on")
            [line] = await read_only_lines(installation)
        finally:
            await admin.execute("DROP ROLE exempt_job, blocked_superuser")
    assert "RESET default_transaction_read_only" in line


async def test_check_ignores_a_read_only_producer_that_cannot_connect(installation, several):
    [dsn] = several("north").values()
    installation.configure({}, database={"dsn": dsn})
    async with connected(dsn) as admin:
        await admin.execute("CREATE ROLE fenced_shop LOGIN IN ROLE outbox_producer")
        try:
            await admin.execute("ALTER ROLE fenced_shop SET default_transaction_read_only = on")
            assert len(await read_only_lines(installation)) == 1
            await admin.execute(f"REVOKE CONNECT ON DATABASE {admin.info.dbname} FROM PUBLIC")
            assert await read_only_lines(installation) == []
        finally:
            await admin.execute("DROP ROLE fenced_shop")
