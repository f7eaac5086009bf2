"""A command that only reads ends at a signal, even while the database keeps it waiting."""

import asyncio
import os
import signal
from pathlib import Path

import psycopg
import pytest

from tests.integration.cli.races import blocks_another
from tests.integration.cli.running import SECRETS
from tests.support.command import RunningCommand, start_relay
from tests.support.queries import Connection
from tests.support.waiting import eventually


async def start(configured: Path, *arguments: str, **variables: str) -> RunningCommand:
    given = {"PATH": os.environ["PATH"], "RELAY_CONFIG": str(configured), **variables}
    return await start_relay(arguments, SECRETS | given, configured.parent)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["SIGINT", "SIGTERM"])
async def test_a_list_ends_while_its_database_does_not_answer(configured: Path, number: signal.Signals) -> None:
    accepted = asyncio.Queue[asyncio.StreamWriter]()
    async with await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", 0) as silent:
        dsn = f"host=127.0.0.1 port={silent.sockets[0].getsockname()[1]}"
        started = await start(configured, "job", "list", RELAY_DATABASE_DSN=dsn)
        writer = await accepted.get()
        started.process.send_signal(number)
        ended = await started.ended()
        writer.close()
    assert ended == (130, "", "relay: interrupted\n")


@pytest.mark.parametrize(
    ("table", "command", "expected"),
    [
        ("job", "job list", (130, "", "relay: interrupted\n")),
        # The search has its result before the command asks whether the destination exists.
        ("destination", "job list --destination other", (130, "no match so far\n", "relay: interrupted\n")),
        ("job", "tail", (0, "", "")),
    ],
)
async def test_a_command_ends_while_it_waits_for_a_lock(
    configured: Path, database: str, connection: Connection, table: str, command: str, expected: tuple[int, str, str]
) -> None:
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(f"LOCK outbox.{table}".encode())
        started = await start(configured, *command.split(), RELAY_DATABASE_DSN=database)
        await eventually(lambda: blocks_another(connection, other))
        started.process.send_signal(signal.SIGINT)
        assert await started.ended() == expected
