"""Every kind of database connection works with non-default PostgreSQL settings, directly and through PgBouncer."""

import asyncio
import contextlib
import json
import uuid

import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import make_conninfo

from relay.local.sandbox import Sandbox
from relay.multidb.listing import read_list
from tests.support.databases import run
from tests.support.installation import Installation
from tests.support.markdown import text
from tests.support.pooler import pgbouncer
from tests.support.queries import Connection, rows
from tests.support.schema.tracker import sale_capture
from tests.support.waiting import WAIT_TIMEOUT_S, eventually
from tests.system.runtime.server_settings import ROUNDS, TIMEOUT_S, settings_for_round
from tools.public_api import commands
from tools.public_api.observed import RUNNING_REPLAYS, TABLES
from tools.public_api.outbox import Outbox

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

# Longer than the role's timeouts, and shorter than the 2 s for which the relay waits for a lock.
LONGER_S = 1.4 * TIMEOUT_S
INSERT = "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{\"name\": \"Grüße ☃\"}')"
TIMER = "SELECT outbox.schedule('reminder', 'one', now() + '1 d', '{\"name\": \"Grüße ☃\"}')"
# Finds the advisory lock that lock_database.sql takes.
ADVISORY_LOCK = """
SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
 WHERE l.locktype = 'advisory' AND l.classid::bigint << 32 | l.objid::bigint = 123666946159476
   AND d.datname = current_database()
"""


@pytest.fixture(params=ROUNDS)
def number(request):
    return request.param


@pytest.fixture(params=["direct", pytest.param("pooled", marks=pytest.mark.needs("pgbouncer"))])
async def dsns(request, number, sandbox, new_database):
    """Two DSNs for a role with unusual settings: the one under test (direct or pooled), and a direct one."""
    role = f"tuned_{uuid.uuid4().hex}"
    async with await Connection.connect(new_database, autocommit=True) as connection:
        settings = await settings_for_round(connection, number)
        if request.param == "pooled":
            # This setting would terminate the pooler's own server sessions, which no client can prevent.
            settings.pop("idle_session_timeout", None)
        await connection.execute(sql.SQL("CREATE ROLE {} LOGIN SUPERUSER").format(sql.Identifier(role)))
        for name, value in settings.items():
            await connection.execute(
                sql.SQL("ALTER ROLE {} SET {} = {}").format(*map(sql.Identifier, (role, name)), value)
            )
    with pgbouncer(sandbox, new_database, [role]) if request.param == "pooled" else contextlib.nullcontext() as pooled:
        yield make_conninfo(pooled or new_database, user=role), make_conninfo(new_database, user=role)


async def run_as_recorded(outbox, lines):
    """Runs the commands, and asserts that each has the exit code recorded for a server with default settings."""
    recorded = text("tests/release/upgrade/surfaces.txt").splitlines()
    for line in lines:
        await commands.wait_until_repeatable(outbox, line)
        code, output, error = await outbox.relay(*line.format_map(outbox.jobs.get("billing", {})).split())
        known = [each for each in recorded if each.startswith(f"exit relay {line}: ")]
        assert f"exit relay {line}: {code}" in (known or [f"exit relay {line}: 0"]), output + error


@contextlib.asynccontextmanager
async def briefly_locked(dsn, table):
    """Locks a table, and releases it LONGER_S after the relay starts waiting, which exceeds the role's timeouts."""

    async def release(connection):
        waits = "SELECT FROM pg_locks WHERE NOT granted AND relation = %s::regclass"
        await eventually(lambda: rows(connection, waits, table))
        await asyncio.sleep(LONGER_S)
        await connection.rollback()

    async with await Connection.connect(dsn) as connection, asyncio.TaskGroup() as tasks:
        await connection.execute(f"LOCK {table}")
        tasks.create_task(release(connection))
        yield


async def test_migration_replica_listener_and_commands_work_with_unusual_settings(
    dsns, sandbox, new_database, tmp_path, receiver
):
    dsn, direct = dsns
    async with (
        await Connection.connect(new_database, autocommit=True) as connection,
        Installation(sandbox, tmp_path, dsn) as installation,
    ):
        installation.groups = {"database": {"listen_dsn": direct}}
        outbox = Outbox(installation, connection, receiver, tmp_path)
        outbox.configure()
        await run_as_recorded(outbox, ["migrate", *commands.BEFORE_SYNC])
        async with briefly_locked(new_database, "outbox.migration"):
            await run_as_recorded(outbox, ["migrate --check"])
        async with briefly_locked(new_database, "outbox.destination"):
            await run_as_recorded(outbox, ["sync --json"])

        await outbox.fill()
        replica = await installation.start()
        await outbox.settled()
        await run_as_recorded(outbox, commands.READS)
        await run_as_recorded(outbox, commands.CHANGES)
        outbox.release.set()
        await outbox.wait_for(RUNNING_REPLAYS)
        outbox.configure("archive")
        await connection.execute(TABLES)
        await connection.execute(sale_capture("sales"))
        await run_as_recorded(outbox, commands.LAST)
        assert await replica.stop() == 0
    for trouble in ("database_away", "listen_away", "listen_hears_nothing", "library"):
        assert replica.logged(trouble) == []


async def test_query_capture_works_with_unusual_settings(dsns, sandbox, new_database, tmp_path, receiver):
    dsn, direct = dsns
    items = {"query": "SELECT id, name FROM public.item", "key": "id", "sources": {"public.item": "id"}}
    async with Installation(sandbox, tmp_path, dsn) as installation:
        await run(new_database, "CREATE TABLE public.item (id int PRIMARY KEY, name text)")
        installation.groups = {"database": {"listen_dsn": direct}, "captures": {"items": items}}
        installation.configure({"search": {"url": receiver.url(), "topics": ["items.*"]}})
        await installation.succeed("migrate")
        await installation.succeed("sync")
        await installation.start()
        async with await Connection.connect(direct, autocommit=True, client_encoding="UTF8") as application:
            await application.execute("SET default_transaction_read_only = off; SET statement_timeout = 0")
            await application.execute("INSERT INTO public.item VALUES (1, 'Grüße ☃')")
        await receiver.wait_until(bool)
    assert json.loads(receiver.arrivals[0].body) == {"id": 1, "name": "Grüße ☃"}


async def test_database_list_query_works_with_unusual_settings(dsns):
    query = f"SELECT 'nörth ☃' AS name FROM pg_sleep({LONGER_S})"  # noqa: S608
    assert await read_list(dsns[0], query, limit=1, timeout_s=WAIT_TIMEOUT_S) == (["name"], [("nörth ☃",)])


def test_pytest_plugin_works_with_unusual_settings(dsns, new_database):
    # Import late: other test files load this module as a plugin, which pytest rejects if it is already imported.
    from relay import testing  # noqa: PLC0415
    from relay.testing.database import database_lock  # noqa: PLC0415

    with (
        Sandbox() as sandbox,
        database_lock(dsns[0]),
        contextlib.closing(testing.Outbox(dsns[0], sandbox, {"test": ["*"]})) as outbox,
    ):
        outbox.timeout_s = WAIT_TIMEOUT_S
        outbox.begin()
        with psycopg.connect(new_database, autocommit=True) as application:
            application.execute(f"{INSERT}; {TIMER}")
            assert outbox.delivered("order.paid").payload == {"name": "Grüße ☃"}
            application.execute("SELECT pg_sleep(%s)", [LONGER_S])
            [timer] = outbox.timers()
            assert [(timer.run_at, timer.payload)] == application.execute(
                "SELECT run_at, payload FROM outbox.timer"
            ).fetchall()
            assert outbox.fire("reminder") == 1
            outbox.delivered("reminder")
            outbox.nothing_waits()
            assert application.execute(ADVISORY_LOCK).rowcount == 1
        outbox.end()
