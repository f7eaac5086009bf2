"""Commands and replicas leak no session state into connections that a pooler later gives to the application."""

import signal
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

import click
import httpx
import pytest

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from relay.web.portal.guard import COOKIE
from tests.support.cases import long_except
from tests.support.command import start_relay
from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.pooler import TWO_SESSIONS, leaked_session_state, pgbouncer
from tests.support.ports import free_port
from tests.support.queries import Connection, rows
from tests.support.receiver import Receiver
from tests.support.waiting import WAIT_TIMEOUT_S, eventually
from tests.support.web.portal import BASE, ORIGIN
from tools.public_api import commands, declared, endpoints
from tools.public_api.observed import RUNNING_REPLAYS, TABLES
from tools.public_api.outbox import Outbox

pytestmark = pytest.mark.needs("pgbouncer")

OF_ENDPOINTS = tuple(f"endpoint {each}" for each in endpoints.COMMANDS)
ALONE = (
    "disarm-copy {database} --despite-sessions",
    "sync",
    "run --until-idle --time-limit 1m",
    "check-served --wait 0s",
    "ping-job billing --wait 0s",
)
# These commands run until they are stopped, so the tests start each one separately.
LONG_RUNNING = ("run", "tail", "portal")
# These commands never connect to the user's database.
WITHOUT_DATABASE = ("demo", "export-topics", "listen")
# The exit codes for a usage error, an unavailable database and a schema error. A command that exits with one of them
# has done too little work to test anything.
EARLY_EXIT_CODES = (2, 3, 4)
WAITING = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"


@pytest.fixture
async def outbox(sandbox: Sandbox, new_database: str, tmp_path: Path, receiver: Receiver) -> AsyncIterator[Outbox]:
    """An empty database that the relay reaches only through PgBouncer, using the default pooler-related settings."""
    with pgbouncer(sandbox, new_database, further=TWO_SESSIONS) as pooled:
        installation = Installation(sandbox, tmp_path, pooled)
        async with await Connection.connect(new_database, autocommit=True) as connection:
            outbox = Outbox(installation, connection, receiver, tmp_path)
            outbox.configure()
            yield outbox
            outbox.release.set()
            await installation.close()


async def assert_clean(outbox: Outbox, after: str) -> None:
    assert await leaked_session_state(outbox.installation.dsn) == [[], []], after


async def run_each(outbox: Outbox, lines: Iterable[str]) -> None:
    values = {"database": outbox.connection.info.dbname, **outbox.jobs.get("billing", {})}
    for line in lines:
        filled = await endpoints.fill_placeholders(line, outbox.connection, outbox.receiver) if "<" in line else line
        code, _, error = await outbox.relay(*filled.format_map(values).split())
        assert code not in EARLY_EXIT_CODES, f"{line}: {error}"
        await assert_clean(outbox, line)


def test_every_command_is_covered_by_the_session_state_tests() -> None:
    lines = (*commands.BEFORE_SYNC, *commands.READS, *commands.CHANGES, *commands.LAST, *OF_ENDPOINTS, *ALONE)
    tried = [f"relay {line} " for line in (*lines, *LONG_RUNNING, *WITHOUT_DATABASE)]
    names = [name for name, command in declared.commands() if not isinstance(command, click.Group)]
    assert "relay job show" in names
    assert [name for name in names if not any(line.startswith(f"{name} ") for line in tried)] == []


@pytest.mark.parametrize(
    ("statement", "found"),
    [
        ("SET search_path = pg_catalog", "setting search_path = pg_catalog"),
        ("SET outbox.owner = 'x'", "setting outbox.owner"),
        ("SET ROLE pg_monitor", "role pg_monitor"),
        ("SELECT pg_advisory_lock(7)", "advisory lock 7"),
        ("CREATE TEMPORARY TABLE note ()", "temporary table note"),
        ("LISTEN news", "channel news"),
        ("PREPARE one AS SELECT", "prepared statement one"),
        ("DECLARE held CURSOR WITH HOLD FOR SELECT", "cursor held"),
    ],
)
async def test_leak_detector_finds_each_kind_of_session_state(
    sandbox: Sandbox, migrated: str, statement: str, found: str
) -> None:
    with pgbouncer(sandbox, migrated, further=TWO_SESSIONS) as pooled:
        async with await Connection.connect(pooled, autocommit=True) as client:
            await client.execute(statement)
        assert await leaked_session_state(pooled) == [[], [found]]


async def test_commands_and_a_replica_leak_no_session_state(outbox: Outbox) -> None:
    await assert_clean(outbox, "nothing")
    await run_each(outbox, ["migrate", *commands.BEFORE_SYNC])
    await outbox.fill()
    replica = await outbox.installation.start()
    await replica.event("listen_hears_nothing")
    await outbox.settled()
    await run_each(outbox, commands.CHANGES)
    outbox.release.set()
    await run_each(outbox, commands.READS)
    assert await commands.tail(outbox)
    await outbox.wait_for(RUNNING_REPLAYS)
    outbox.configure("archive")
    await outbox.connection.execute(TABLES)
    await run_each(outbox, commands.LAST)
    assert await replica.stop() == 0
    await assert_clean(outbox, "run")


async def test_endpoint_commands_and_the_portal_leak_no_session_state(outbox: Outbox) -> None:
    port = free_port()
    await enable(outbox.installation, portal={"url": ORIGIN + BASE, "port": port})
    await run_each(outbox, OF_ENDPOINTS)
    portal = await outbox.installation.spawn("portal", ["portal"])
    await portal.event("portal_started")
    async with httpx.AsyncClient(timeout=WAIT_TIMEOUT_S, trust_env=False) as client:
        unknown = await client.get(f"http://127.0.0.1:{port}{BASE}/s/unknown/", headers={"Cookie": f"{COOKIE}=x"})
    assert unknown.status_code == 403
    assert await rows(outbox.connection, "SELECT FROM pg_stat_activity WHERE application_name = 'relay portal'")
    assert await portal.stop() == 0
    await assert_clean(outbox, "portal")


async def test_commands_that_run_without_replicas_leak_no_session_state(outbox: Outbox) -> None:
    await run_each(outbox, ["migrate", *ALONE])


async def test_failed_migration_leaks_no_session_state(outbox: Outbox, new_database: str) -> None:
    await migrate(new_database, load_migrations()[:-2])
    await outbox.connection.execute(f"ALTER TABLE outbox.migration ADD CHECK (version < {len(load_migrations())})")
    code, _, error = await outbox.relay("migrate")
    assert (code, load_migrations()[-1].name in error) == (4, True)
    await assert_clean(outbox, "migrate")


async def test_migration_killed_while_waiting_for_the_lock_leaks_no_session_state(outbox: Outbox) -> None:
    async with outbox.connection.transaction():
        await outbox.connection.execute(SQL["migration_lock"])
        started = await start_relay(["migrate"], outbox.installation.environment, outbox.folder)
        assert (await started.stdout.readline()).startswith(b"waiting for pid")
        started.process.kill()
        await started.ended()
    await assert_clean(outbox, "migrate")


@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGINT, marks=pytest.mark.long)])
@pytest.mark.parametrize("line", long_except(["migrate", "sync", "run"], "run"))
async def test_command_terminated_inside_a_transaction_leaks_no_session_state(
    outbox: Outbox, new_database: str, line: str, number: signal.Signals
) -> None:
    await migrate(new_database, load_migrations()[:9] if line == "migrate" else None)
    if line == "run":
        await run_each(outbox, ["sync"])
    async with await Connection.connect(new_database) as report:
        await report.execute("LOCK outbox.job, outbox.destination IN EXCLUSIVE MODE")
        started = await start_relay([line], outbox.installation.environment, outbox.folder)
        await eventually(lambda: rows(outbox.connection, WAITING))
        started.process.send_signal(number)
    await started.ended()
    await assert_clean(outbox, line)
