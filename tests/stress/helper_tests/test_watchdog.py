"""The watchdog aborts a hanging chaos run and prints stack traces."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.stress.chaos.watchdog import watchdog
from tests.support.databases import silent_server
from tests.support.installation import Installation


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path) -> AsyncIterator[Installation]:
    """An installation without a database, whose replicas can dump their stacks."""
    installation = Installation(sandbox, tmp_path, dsn="")
    yield installation
    await installation.kill_all()


async def wait_for_ever():
    await asyncio.Event().wait()


async def hang(installation):
    async with watchdog(0, installation):
        await wait_for_ever()


async def test_hanging_run_is_aborted_and_prints_its_await_chain(capsys, installation):
    with pytest.raises(TimeoutError):
        await hang(installation)
    assert re.search(r"test_watchdog\.py:\d+ wait_for_ever > locks\.py:\d+ wait", capsys.readouterr().err)


async def test_watchdog_dumps_replica_threads_and_tasks_on_a_hang(capsys, installation):
    async with silent_server() as silent:
        installation.environment |= {"RELAY_DATABASE_DSN": silent.dsn, "RELAY_DATABASE_CONNECT_TIMEOUT_S": "60"}
        del installation.environment["RELAY_CONFIG"]
        await installation.spawn()
        await silent.asked.wait()
        with pytest.raises(TimeoutError):
            await hang(installation)
        await installation.kill_all()
    printed = capsys.readouterr().err
    assert "most recent call first" in printed
    assert re.search(r"^ +1 .*login\.py:\d+ connect > ", printed, re.MULTILINE)
