"""A chaos run that hangs ends, and says where."""

import asyncio
import contextlib
import re
from pathlib import Path

import pytest

from tests.stress.chaos.watchdog import watchdog
from tests.support import stacks
from tests.support.command import Forked
from tests.support.program import environment_with


async def wait_for_ever():
    await asyncio.Event().wait()


async def hang(report):
    async with watchdog(0) as reports:
        reports.append(report)
        await wait_for_ever()


async def test_a_run_that_hangs_is_ended_with_the_chain_of_its_awaits(capsys):
    with pytest.raises(TimeoutError):
        async with watchdog(0):
            await wait_for_ever()
    assert re.search(r"test_watchdog\.py:\d+ wait_for_ever > locks\.py:\d+ wait", capsys.readouterr().err)


async def test_a_hang_leaves_the_threads_and_tasks_of_a_replica(capsys, tmp_path: Path):
    """The replica waits for a server that never answers."""
    connected, log = asyncio.Queue[asyncio.StreamWriter](), tmp_path / "replica.log"
    async with await asyncio.start_server(lambda _, writer: connected.put_nowait(writer), "127.0.0.1", 0) as server:
        dsn = f"host=127.0.0.1 port={server.sockets[0].getsockname()[1]}"
        environment = environment_with(RELAY_DATABASE_DSN=dsn, RELAY_DATABASE_CONNECT_TIMEOUT_S="60")
        with log.open("ab") as output:
            replica = Forked(["run"], environment, tmp_path, stdout=output.fileno(), stderr=output.fileno())
        try:
            with contextlib.closing(await connected.get()), pytest.raises(TimeoutError):
                await hang(lambda: stacks.of_process(replica.pid, log))
        finally:
            replica.kill()
            replica.wait()
    printed = capsys.readouterr().err
    assert "most recent call first" in printed
    assert re.search(r"^ +1 .*login\.py:\d+ connect > ", printed, re.MULTILINE)
