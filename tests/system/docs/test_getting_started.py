"""Pastes the commands of docs/getting-started.md and docs/receive/developing.md into two shells."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg
import pytest

from relay.local.devenv import DSN, POSTGRES_PORT, RECEIVER_PORT
from tests.support.markdown import ROOT, text
from tests.support.ports import wait_for_port
from tests.support.queries import column, rows, until
from tests.support.waiting import eventually

END = "that was the block"
DEVENV = [sys.executable, "-m", "relay.local.devenv"]


def blocks(terminal: str) -> list[str]:
    """Returns the documented command blocks that are marked for this terminal."""
    fence = rf"<!-- terminal: {terminal} -->\n```sh\n(.*?)^```$"
    return re.findall(
        fence, text("docs/getting-started.md") + text("docs/receive/developing.md"), re.DOTALL | re.MULTILINE
    )


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A directory of symlinks to this checkout, in which the documented commands can create files."""
    for entry in ROOT.iterdir():
        if entry.name != ".venv":
            (tmp_path / entry.name).symlink_to(entry)
    # Mark the virtualenv as up to date. Otherwise make would install this directory into the tests' own environment.
    (tmp_path / ".venv").mkdir()
    for entry in Path(sys.prefix).iterdir():
        if entry.name != ".demo":
            (tmp_path / ".venv" / entry.name).symlink_to(entry)
    (tmp_path / ".venv/.demo").touch()
    return tmp_path


class Terminal:
    """A running shell that receives commands on stdin."""

    def __init__(self, shell: asyncio.subprocess.Process) -> None:
        self._shell = shell

    async def paste(self, commands: str) -> str:
        """Runs a block of commands, asserts that the last command succeeds, and returns the output."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        self._shell.stdin.write(f"{commands}\necho {END} $?\n".encode())
        printed = ""
        while END not in printed:
            line = (await self._shell.stdout.readline()).decode()
            assert line, f"the shell ended: {printed}"
            printed += line
        assert printed.rstrip().endswith(f"{END} 0"), printed
        return printed


@asynccontextmanager
async def terminal(folder: Path) -> AsyncIterator[Terminal]:
    """Starts a shell in `folder`. On exit, terminates the shell's process group."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("RELAY_", "MAKE"))}
    shell = await asyncio.create_subprocess_exec(
        "bash", "-m", cwd=folder, env=clean, start_new_session=True,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
    )  # fmt: skip
    try:
        yield Terminal(shell)
    finally:
        assert shell.stdin is not None
        shell.stdin.close()
        os.killpg(shell.pid, signal.SIGTERM)
        await shell.communicate()


@pytest.mark.parametrize("port", [POSTGRES_PORT, pytest.param(RECEIVER_PORT, marks=pytest.mark.long)])
def test_dev_environment_error_mentions_only_the_port_that_is_in_use(port: int) -> None:
    with socket.create_server(("127.0.0.1", port)):
        ended = subprocess.run(DEVENV, capture_output=True, text=True, check=False)
    assert (ended.returncode, set(re.findall(r":(\d+)", ended.stderr))) == (1, {str(port)})


@pytest.mark.timeout(300)
async def test_getting_started_commands_work_in_sequence(clone: Path) -> None:
    async with terminal(clone) as stand, terminal(clone) as shop:
        [start] = blocks("stand")
        standing = asyncio.create_task(stand.paste(start))
        try:
            await eventually(_accepts_connections, every_s=0.05)
            configure, run, insert, look, refuse, discard, capture, *of_receiver, stop = blocks("shop")
            program, fail, explain, serve, result = of_receiver
            assert "applied" in await shop.paste(configure)
            await shop.paste(run)
            async with await psycopg.AsyncConnection.connect(DSN, autocommit=True) as connection:
                await shop.paste(insert)
                await until(connection, "SELECT count(*) = 1 FROM outbox.job WHERE status = 'done'")
                assert "billing" in await shop.paste(look)
                await shop.paste(refuse)
                await until(connection, "SELECT count(*) = 1 FROM outbox.job WHERE status = 'dead'")
                assert "discard" in await shop.paste(discard)
                await until(connection, "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'")
                await shop.paste(capture)
                await until(connection, "SELECT status = 'done' FROM outbox.job WHERE topic = 'orders.updated'")
                assert len(await rows(connection, "SELECT DISTINCT entity_key FROM outbox.job")) == 1
                await shop.paste(program)
                await shop.paste(fail)
                # An attempt made before `relay listen` has started fails with a different error.
                await until(connection, "SELECT count(*) > 0 FROM outbox.attempt WHERE status = 502")
                assert "no response from http://127.0.0.1:8101" in await shop.paste(explain)
                await shop.paste(serve)
                await wait_for_port(8101)
                # If the receiver started slowly, the next retry is a minute away. If it started quickly, the job may
                # already be done, and the command fails.
                await shop.paste("relay job retry --destination invoices --yes || true")
                await until(connection, "SELECT status = 'done' FROM outbox.job WHERE destination = 'invoices'")
                assert (await shop.paste(result)).count("POST /hooks") == 2
                assert await rows(connection, "SELECT * FROM invoice") == [(43,)]
                found = await column(connection, "SELECT status FROM outbox.job ORDER BY id")
            await shop.paste(stop)
        finally:
            standing.cancel()
    assert found == ["done", "discarded", "done", "done", "done", "done"]


async def _accepts_connections() -> bool:
    try:
        await (await psycopg.AsyncConnection.connect(DSN)).close()
    except psycopg.OperationalError:
        return False
    return True
