"""`relay disarm-copy` empties a copy, and refuses a database that may be production."""

import asyncio
import re
from typing import Any

import pytest
from psycopg.conninfo import make_conninfo

from relay.database.statements import SQL
from relay.model.fleet import HEARTBEAT_TTL_S
from tests.integration.cli.jobs import DONE, Insert
from tests.integration.cli.running import Relay, Result
from tests.integration.cli.shards import VISIT
from tests.support.queries import Connection, rows

BEAT = """
    INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations)
    VALUES ('relay-0', '1', now(), now() - %s::interval, '{}')
        ON CONFLICT (name) DO UPDATE SET seen_at = excluded.seen_at
"""


@pytest.fixture
async def disarm(relay: Relay, connection: Connection, insert: Insert) -> Relay:
    """Runs the command on a database with two jobs. The test's own session is connected to it."""
    await insert()
    await insert(**DONE)

    async def run(*options: str, **variables: str) -> Result:
        return await relay("disarm-copy", connection.info.dbname, "--despite-sessions", *options, **variables)

    return run


async def refusal(result: Result, connection: Connection) -> str:
    """Returns the reason, after checking that nothing has changed."""
    assert (result.code, result.out) == (5, "")
    assert await rows(connection, "SELECT count(*) FROM outbox.job") == [(2,)]
    return result.err


async def test_the_copy_is_emptied_and_the_audit_log_says_so(
    disarm: Relay, connection: Connection, insert: Insert
) -> None:
    done = await disarm("--why", "refresh")
    assert done.out.startswith("deleted 2 jobs, 0 endpoints, 0 portal links or sessions and 0 destinations from ")
    assert await rows(connection, "SELECT id FROM outbox.job") == []
    assert await rows(connection, "SELECT verb, detail ->> 'why' FROM outbox.operation") == [("disarm-copy", "refresh")]
    assert await insert() == 3


async def test_the_timers_of_a_copy_are_counted_and_deleted(disarm: Relay, connection: Connection) -> None:
    await connection.execute("SELECT outbox.schedule('order.reminder', 'order-42', now(), '{}')")
    assert (await disarm()).out.startswith("deleted 2 jobs, 1 timer, ")
    assert await rows(connection, "SELECT name FROM outbox.timer") == []


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
async def test_captures_are_listed_with_the_advice_to_anonymize_first(
    disarm: Relay, connection: Connection, options: tuple[str, ...]
) -> None:
    await connection.execute("CREATE TABLE public.users (id int PRIMARY KEY); SELECT outbox.capture('public.users')")
    try:
        result = await disarm("--json", *options)
    finally:
        await connection.execute("DROP TABLE public.users; DROP SCHEMA outbox_capture CASCADE")
    assert result.json["captures"] == ["public.users"]
    assert re.search(r"public\.users\n.*anonymize first", result.err)


async def test_only_the_migrations_and_the_audit_log_are_kept(connection: Connection) -> None:
    """A new table belongs into copy_truncate.sql, unless a copy needs its rows and they can reach nobody."""
    tables = {name for (name,) in await rows(connection, "SELECT tablename FROM pg_tables WHERE schemaname = 'outbox'")}
    emptied = re.findall(r"outbox\.(\w+)", SQL["copy_truncate"].decode().partition("\nTRUNCATE")[2])
    assert tables - set(emptied) == {"migration", "operation"}


async def test_a_dry_run_counts_and_changes_nothing(disarm: Relay, connection: Connection) -> None:
    counts: dict[str, Any] = {"endpoints": 0, "jobs": 2, "portal_sessions": 0, "destinations": 0, "timers": 0}
    counts["captures"] = []
    assert (await disarm("--dry-run", "--json")).json == {"database": connection.info.dbname, "dry_run": True, **counts}
    left = "SELECT (SELECT count(*) FROM outbox.job), (SELECT count(*) FROM outbox.operation)"
    assert await rows(connection, left) == [(2, 0)]


@pytest.mark.usefixtures("disarm")
async def test_a_database_of_another_name_is_refused(relay: Relay, connection: Connection) -> None:
    result = await relay("disarm-copy", "staging", "--despite-sessions")
    assert f"points to the database {connection.info.dbname}, not to staging" in await refusal(result, connection)


@pytest.mark.usefixtures("disarm")
async def test_a_database_that_an_application_uses_is_refused(relay: Relay, connection: Connection) -> None:
    await connection.execute("SET application_name = shop")
    assert "postgres (shop)" in await refusal(await relay("disarm-copy", connection.info.dbname), connection)


async def test_a_database_whose_replicas_beat_is_refused(disarm: Relay, connection: Connection) -> None:
    await connection.execute(BEAT, ("0 s",))
    command = asyncio.create_task(disarm())
    while not command.done():
        await connection.execute(BEAT, ("0 s",))
        await asyncio.wait([command], timeout=0.1)
    assert "replicas are running on it: relay-0" in await refusal(command.result(), connection)


async def test_a_beat_that_was_only_copied_is_waited_out(disarm: Relay, connection: Connection) -> None:
    await connection.execute(BEAT, (f"{HEARTBEAT_TTL_S - 2} s",))
    assert (await disarm()).code == 0
    assert await rows(connection, "SELECT name FROM outbox.replica") == []


async def test_a_sleeping_database_that_is_visited_is_refused(disarm: Relay, connection: Connection) -> None:
    await connection.execute(VISIT, (200,))
    command = asyncio.create_task(disarm())
    while not command.done():
        await connection.execute(VISIT, (200,))
        await asyncio.wait([command], timeout=0.1)
    assert "replicas are running on it: r2-0ddba11" in await refusal(command.result(), connection)


async def test_a_visit_that_was_only_copied_is_waited_out(disarm: Relay, connection: Connection) -> None:
    await connection.execute(VISIT, (628,))
    assert (await disarm()).code == 0
    assert await rows(connection, "SELECT seen_by FROM outbox.visit") == []


async def test_the_role_of_replicas_is_refused(disarm: Relay, connection: Connection, database: str) -> None:
    result = await disarm(RELAY_DATABASE_DSN=make_conninfo(database, options="-c role=outbox_relay"))
    assert "connect as their owner" in await refusal(result, connection)


async def test_a_foreign_key_of_the_application_is_named(disarm: Relay, connection: Connection) -> None:
    await connection.execute("CREATE TABLE public.hook (endpoint text REFERENCES outbox.endpoint)")
    try:
        assert re.search(r"foreign keys of (public\.)?hook refer", await refusal(await disarm(), connection))
    finally:
        await connection.execute("DROP TABLE public.hook")
