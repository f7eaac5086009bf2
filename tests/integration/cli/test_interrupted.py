"""An interrupted command reports how many jobs it changed, and changes the remaining jobs when it is run again."""

import os
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

import psycopg
import pytest

from tests.integration.cli.jobs import Insert
from tests.integration.cli.races import blocks_another
from tests.integration.cli.running import SECRETS, Relay
from tests.support.command import RunningCommand, start_relay
from tests.support.queries import Connection, rows, until
from tests.support.waiting import eventually

Start = Callable[..., Awaitable[RunningCommand]]

JOBS = 250
DEAD_LETTERS = (
    "INSERT INTO outbox.job (destination, topic, payload, status, attempts, claims, finished_at, holds_lane)"
    " SELECT 'billing', 'a', '{}', 'dead', 1, 1, now(), false FROM generate_series(1, %s)"
)
WAITING = "INSERT INTO outbox.job (destination, topic, payload) SELECT 'billing', 'a', '{}' FROM generate_series(1, %s)"
UNROUTED = "INSERT INTO outbox.job (topic, payload) SELECT 'a', '{}' FROM generate_series(1, %s)"
SUBSCRIBED = "INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{a}')"
CHANGED = "SELECT count(*) FROM outbox.operation WHERE job_id IS NOT NULL"
TERMINATE_BLOCKED = (
    "SELECT count(pg_terminate_backend(pid)) FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted"
)


@pytest.fixture
def start(database: str, configured: Path) -> Start:
    """Starts `relay` with the configuration and the database of this test."""
    variables = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured)}
    return lambda *arguments: start_relay(arguments, SECRETS | variables, configured.parent)


async def changed(connection: Connection) -> int:
    [(jobs,)] = await rows(connection, CHANGED)
    return int(jobs)


@pytest.mark.parametrize(
    ("statement", "command", "changed_to", "number"),
    [
        (DEAD_LETTERS, ("dead", "redrive", "--all"), "redriven", signal.SIGINT),
        (DEAD_LETTERS, ("dead", "discard", "--all"), "discarded", signal.SIGTERM),
        (WAITING, ("job", "cancel", "--destination", "billing"), "cancelled", signal.SIGINT),
    ],
    ids=["redrive", "discard", "cancel"],
)
async def test_interrupted_bulk_command_reports_how_many_jobs_it_changed(
    start: Start,
    connection: Connection,
    statement: str,
    command: tuple[str, ...],
    changed_to: str,
    number: signal.Signals,
) -> None:
    await connection.execute(statement.encode(), (JOBS,))
    started = await start(*command, "--yes", "--rate", "20")
    await eventually(lambda: changed(connection))
    started.process.send_signal(number)
    code, out, err = await started.ended()
    so_far = await changed(connection)
    assert 0 < so_far < JOBS
    assert (code, out) == (130, f"{JOBS} matched: {so_far} {changed_to} (billing {so_far})\n")
    assert err == "relay: interrupted; the remaining jobs are unchanged; run the same command again to continue\n"


async def test_interrupted_route_command_finishes_its_current_transaction(
    start: Start, connection: Connection, database: str
) -> None:
    await connection.execute(UNROUTED.encode(), (JOBS,))
    await connection.execute(SUBSCRIBED)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = (SELECT min(id) + 120 FROM outbox.job) FOR UPDATE")
        started = await start("route")
        await eventually(lambda: blocks_another(connection, other))
        started.process.send_signal(signal.SIGINT)
        await other.rollback()
        code, out, err = await started.ended()
    assert (code, out) == (130, "200 routed (billing 200), 0 without a subscriber\n")
    assert err == "relay: interrupted; the remaining jobs are still unrouted; run the same command again to continue\n"
    assert await changed(connection) == 200


async def test_interrupted_redrive_prints_its_partial_report_as_json(start: Start, connection: Connection) -> None:
    await connection.execute(DEAD_LETTERS.encode(), (JOBS,))
    started = await start("dead", "redrive", "--all", "--yes", "--rate", "20", "--json")
    await eventually(lambda: changed(connection))
    started.process.send_signal(signal.SIGINT)
    code, out, _ = await started.ended()
    assert code == 130
    assert f'"changed": {await changed(connection)}, ' in out


async def test_redrive_reports_its_progress_when_the_database_connection_is_lost(
    start: Start, connection: Connection
) -> None:
    await connection.execute(DEAD_LETTERS.encode(), (JOBS,))
    started = await start("dead", "redrive", "--all", "--yes", "--rate", "20")
    await eventually(lambda: changed(connection))
    # Interrupt a statement, because the command would replace a connection that is lost between two batches.
    async with connection.transaction():
        await connection.execute("LOCK TABLE outbox.job")
        await until(connection, TERMINATE_BLOCKED)
    code, out, err = await started.ended()
    so_far = await changed(connection)
    assert (code, out) == (3, f"{JOBS} matched: {so_far} redriven (billing {so_far})\n")
    assert err.startswith("relay: the database cannot be used: ")


async def test_repeating_the_command_changes_the_remaining_jobs(
    start: Start, relay: Relay, connection: Connection
) -> None:
    await connection.execute(DEAD_LETTERS.encode(), (JOBS,))
    started = await start("dead", "redrive", "--all", "--yes", "--rate", "20")
    await eventually(lambda: changed(connection))
    started.process.send_signal(signal.SIGINT)
    await started.ended()
    assert (await relay("dead", "redrive", "--all", "--yes")).code == 0
    assert await rows(connection, "SELECT status, count(*) FROM outbox.job GROUP BY 1") == [("pending", JOBS)]


async def test_interrupted_cancel_of_a_single_job_prints_one_line(
    start: Start, connection: Connection, insert: Insert, database: str
) -> None:
    job = await insert(entity_key="order-1")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", (job,))
        started = await start("job", "cancel", str(job))
        await eventually(lambda: blocks_another(connection, other))
        started.process.send_signal(signal.SIGINT)
        code, out, err = await started.ended()
    assert (code, out, err.strip()) == (130, "", "relay: interrupted")
