"""`relay disarm-copy` empties the outbox of a database copy, and rejects a database that may be production."""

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
    """Runs `relay disarm-copy` on a database with two jobs, ignoring the test's own session."""
    await insert()
    await insert(**DONE)

    async def run(*options: str, **variables: str) -> Result:
        return await relay("disarm-copy", connection.info.dbname, "--despite-sessions", *options, **variables)

    return run


async def rejection_message(result: Result, connection: Connection) -> str:
    """Asserts that the command was rejected and deleted no jobs. Returns the error message."""
    assert (result.code, result.out) == (5, "")
    assert await rows(connection, "SELECT count(*) FROM outbox.job") == [(2,)]
    return result.err


async def test_disarm_copy_empties_the_outbox_and_writes_an_audit_log_entry(
    disarm: Relay, connection: Connection, insert: Insert
) -> None:
    done = await disarm("--why", "refresh")
    assert done.out.startswith("deleted 2 jobs, 0 endpoints, 0 portal links or sessions and 0 destinations from ")
    assert await rows(connection, "SELECT id FROM outbox.job") == []
    assert await rows(connection, "SELECT verb, detail ->> 'why' FROM outbox.operation") == [("disarm-copy", "refresh")]
    assert await insert() > 2


async def test_disarm_copy_counts_and_deletes_timers(disarm: Relay, connection: Connection) -> None:
    await connection.execute("SELECT outbox.schedule('order.reminder', 'order-42', now(), '{}')")
    assert (await disarm()).out.startswith("deleted 2 jobs, 1 timer, ")
    assert await rows(connection, "SELECT name FROM outbox.timer") == []


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
async def test_disarm_copy_lists_captures_and_advises_anonymizing_first(
    disarm: Relay, connection: Connection, options: tuple[str, ...]
) -> None:
    await connection.execute("CREATE TABLE public.users (id int PRIMARY KEY); SELECT outbox.capture('public.users')")
    try:
        result = await disarm("--json", *options)
    finally:
        await connection.execute("DROP TABLE public.users; DROP SCHEMA outbox_capture CASCADE")
    assert result.json["captures"] == ["public.users"]
    assert re.search(r"public\.users\n.*anonymize first", result.err)


async def test_disarm_copy_truncates_every_table_except_migration_operation_and_strict_mode(
    connection: Connection,
) -> None:
    """Add each new table to copy_truncate.sql, unless a copy needs its rows and they cannot cause a delivery."""
    tables = {name for (name,) in await rows(connection, "SELECT tablename FROM pg_tables WHERE schemaname = 'outbox'")}
    emptied = re.findall(r"outbox\.(\w+)", SQL["copy_truncate"].decode().partition("\nTRUNCATE")[2])
    always_empty = {"strict_commit", "order_check", "renumbering"}
    unused = {"replica_topics"}
    assert tables - set(emptied) == {
        "migration",
        "operation",
        "current_strict_mode",
        "capture_record",
        "query_capture",
        *always_empty,
        *unused,
    }


async def test_disarm_copy_dry_run_reports_counts_and_changes_nothing(disarm: Relay, connection: Connection) -> None:
    counts: dict[str, Any] = {"endpoints": 0, "jobs": 2, "portal_sessions": 0, "destinations": 0, "timers": 0}
    counts["captures"] = []
    assert (await disarm("--dry-run", "--json")).json == {"database": connection.info.dbname, "dry_run": True, **counts}
    left = "SELECT (SELECT count(*) FROM outbox.job), (SELECT count(*) FROM outbox.operation)"
    assert await rows(connection, left) == [(2, 0)]


@pytest.mark.usefixtures("disarm")
async def test_disarm_copy_rejects_a_mismatched_database_name(relay: Relay, connection: Connection) -> None:
    result = await relay("disarm-copy", "staging", "--despite-sessions")
    assert f"points to the database {connection.info.dbname}, not to staging" in await rejection_message(
        result, connection
    )


@pytest.mark.usefixtures("disarm")
async def test_disarm_copy_rejects_a_database_with_application_sessions(relay: Relay, connection: Connection) -> None:
    await connection.execute("SET application_name = shop")
    assert "postgres (shop)" in await rejection_message(await relay("disarm-copy", connection.info.dbname), connection)


async def test_disarm_copy_rejects_a_database_with_live_replica_heartbeats(
    disarm: Relay, connection: Connection
) -> None:
    await connection.execute(BEAT, ("0 s",))
    command = asyncio.create_task(disarm())
    while not command.done():
        await connection.execute(BEAT, ("0 s",))
        await asyncio.wait([command], timeout=0.1)
    assert "replicas are running on it: relay-0" in await rejection_message(command.result(), connection)


async def test_disarm_copy_waits_for_a_copied_heartbeat_to_expire(disarm: Relay, connection: Connection) -> None:
    await connection.execute(BEAT, (f"{HEARTBEAT_TTL_S - 2} s",))
    assert (await disarm()).code == 0
    assert await rows(connection, "SELECT name FROM outbox.replica") == []


async def test_disarm_copy_rejects_a_sleeping_database_that_replicas_still_check_periodically(
    disarm: Relay, connection: Connection
) -> None:
    await connection.execute(VISIT, (200,))
    command = asyncio.create_task(disarm())
    while not command.done():
        await connection.execute(VISIT, (200,))
        await asyncio.wait([command], timeout=0.1)
    assert "replicas are running on it: r2-0ddba11" in await rejection_message(command.result(), connection)


async def test_disarm_copy_waits_for_a_copied_record_of_a_periodic_check_to_expire(
    disarm: Relay, connection: Connection
) -> None:
    await connection.execute(VISIT, (628,))
    assert (await disarm()).code == 0
    assert await rows(connection, "SELECT seen_by FROM outbox.visit") == []


async def test_disarm_copy_rejects_the_outbox_relay_role(disarm: Relay, connection: Connection, database: str) -> None:
    result = await disarm(RELAY_DATABASE_DSN=make_conninfo(database, options="-c role=outbox_relay"))
    assert "connect as their owner" in await rejection_message(result, connection)


async def test_disarm_copy_reports_an_application_foreign_key_to_an_outbox_table(
    disarm: Relay, connection: Connection
) -> None:
    await connection.execute("CREATE TABLE public.hook (endpoint text REFERENCES outbox.endpoint)")
    try:
        assert re.search(r"foreign keys of (public\.)?hook refer", await rejection_message(await disarm(), connection))
    finally:
        await connection.execute("DROP TABLE public.hook")
