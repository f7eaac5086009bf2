"""A read-only command exits on a signal, even while it is waiting for the database."""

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
async def test_job_list_exits_on_a_signal_while_the_database_is_unresponsive(
    configured: Path, number: signal.Signals
) -> None:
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
        # The search finishes before the command checks whether the destination exists.
        ("destination", "job list --destination other", (130, "no match so far\n", "relay: interrupted\n")),
        ("job", "tail", (0, "", "")),
    ],
)
async def test_command_exits_on_sigint_while_waiting_for_a_lock(
    configured: Path, database: str, connection: Connection, table: str, command: str, expected: tuple[int, str, str]
) -> None:
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(f"LOCK outbox.{table}".encode())
        started = await start(configured, *command.split(), RELAY_DATABASE_DSN=database)
        await eventually(lambda: blocks_another(connection, other))
        started.process.send_signal(signal.SIGINT)
        assert await started.ended() == expected
