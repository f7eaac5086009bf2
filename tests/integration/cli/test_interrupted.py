"""An interrupted command reports how many jobs it changed, and changes the others when it is run again."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import psycopg
import pytest

from tests.integration.cli.conftest import SECRETS, Connection, Insert, Relay, rows, until
from tests.integration.cli.races import blocks_another

JOBS = 250
DEAD_LETTERS = (
    "INSERT INTO outbox.job (destination, topic, payload, status, attempts, claims, finished_at, holds_lane)"
    " SELECT 'billing', 'a', '{}', 'dead', 1, 1, now(), false FROM generate_series(1, %s)"
)
WAITING = "INSERT INTO outbox.job (destination, topic, payload) SELECT 'billing', 'a', '{}' FROM generate_series(1, %s)"
UNROUTED = "INSERT INTO outbox.job (topic, payload) SELECT 'a', '{}' FROM generate_series(1, %s)"
SUBSCRIBED = "INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{a}')"
CHANGED = "SELECT count(*) FROM outbox.operation WHERE job_id IS NOT NULL"


@pytest.fixture
def start(database: str, configured: Path) -> "Start":
    """Starts `relay` with the configuration and the database of this test."""
    return Start(
        {**SECRETS, "PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured)}
    )


class Start:
    """Starts `relay` without waiting for its end."""

    def __init__(self, environment: dict[str, str]) -> None:
        self._environment = environment

    async def __call__(self, *arguments: str) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            sys.executable, "-m", "relay", *arguments,
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
            env=self._environment,
        )  # fmt: skip


async def ended(process: asyncio.subprocess.Process) -> tuple[int | None, str, str]:
    out, err = await process.communicate()
    return process.returncode, out.decode(), err.decode()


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
async def test_an_interrupted_command_reports_what_it_changed(
    start: Start,
    connection: Connection,
    statement: str,
    command: tuple[str, ...],
    changed_to: str,
    number: signal.Signals,
) -> None:
    await connection.execute(statement.encode(), (JOBS,))
    process = await start(*command, "--yes", "--rate", "20")
    await until(lambda: changed(connection))
    process.send_signal(number)
    code, out, err = await ended(process)
    so_far = await changed(connection)
    assert 0 < so_far < JOBS
    assert (code, out) == (130, f"{JOBS} matched: {so_far} {changed_to} (billing {so_far})\n")
    assert err == "relay: interrupted; the remaining jobs are unchanged, and the same command continues\n"


async def test_an_interrupted_route_finishes_its_transaction(
    start: Start, connection: Connection, database: str
) -> None:
    await connection.execute(UNROUTED.encode(), (JOBS,))
    await connection.execute(SUBSCRIBED)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = (SELECT min(id) + 120 FROM outbox.job) FOR UPDATE")
        process = await start("route")
        await until(lambda: blocks_another(connection, other))
        process.send_signal(signal.SIGINT)
        await other.rollback()
        code, out, err = await ended(process)
    assert (code, out) == (130, "200 routed (billing 200), 0 without a subscriber\n")
    assert err == "relay: interrupted; the remaining jobs are still unrouted, and the same command continues\n"
    assert await changed(connection) == 200


async def test_an_interrupted_command_reports_in_json_too(start: Start, connection: Connection) -> None:
    await connection.execute(DEAD_LETTERS.encode(), (JOBS,))
    process = await start("dead", "redrive", "--all", "--yes", "--rate", "20", "--json")
    await until(lambda: changed(connection))
    process.send_signal(signal.SIGINT)
    code, out, _ = await ended(process)
    assert code == 130
    assert f'"changed": {await changed(connection)}, ' in out


async def test_a_lost_database_connection_is_reported_with_the_changes(start: Start, connection: Connection) -> None:
    await connection.execute(DEAD_LETTERS.encode(), (JOBS,))
    process = await start("dead", "redrive", "--all", "--yes", "--rate", "20")
    await until(lambda: changed(connection))
    await connection.execute(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'relay admin'"
    )
    code, out, err = await ended(process)
    so_far = await changed(connection)
    assert (code, out) == (3, f"{JOBS} matched: {so_far} redriven (billing {so_far})\n")
    assert err.startswith("relay: the database cannot be used: ")


async def test_repeating_the_command_changes_the_remaining_jobs(
    start: Start, relay: Relay, connection: Connection
) -> None:
    await connection.execute(DEAD_LETTERS.encode(), (JOBS,))
    process = await start("dead", "redrive", "--all", "--yes", "--rate", "20")
    await until(lambda: changed(connection))
    process.send_signal(signal.SIGINT)
    await ended(process)
    assert (await relay("dead", "redrive", "--all", "--yes")).code == 0
    assert await rows(connection, "SELECT status, count(*) FROM outbox.job GROUP BY 1") == [("pending", JOBS)]


async def test_an_interrupted_cancel_of_one_job_prints_one_line(
    start: Start, connection: Connection, insert: Insert, database: str
) -> None:
    job = await insert(entity_key="order-1")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", (job,))
        process = await start("job", "cancel", str(job))
        await until(lambda: blocks_another(connection, other))
        process.send_signal(signal.SIGINT)
        code, out, err = await ended(process)
    assert (code, out, err.strip()) == (130, "", "relay: interrupted")
