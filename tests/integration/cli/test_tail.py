"""`relay tail` prints attempts as they finish."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from relay.database.connection.pool import Database
from relay.operator.jobs import tail
from tests.integration.cli.jobs import DONE, Insert, record_failure
from tests.integration.cli.running import SECRETS
from tests.support.queries import Connection

# A finish time in the future ensures that the first poll finds the job, however late that poll runs.
SOON = "now() + interval '1 min'"


async def test_tail_prints_each_attempt_once_until_interrupted(
    database: str, configured: Path, insert: Insert, connection: Connection
) -> None:
    await insert(**{**DONE, "finished_at": "now() - interval '1 s'"})
    await record_failure(connection, await insert(entity_key="order-1"), "answered 503")
    await connection.execute("UPDATE outbox.attempt SET failed_at = now() + interval '50 s'")
    await insert("search", **{**DONE, "finished_at": SOON})
    await insert(**{**DONE, "finished_at": SOON})
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "relay", "tail", "--destination", "billing",
        stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE,
        env={**SECRETS, "PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured)},
    )  # fmt: skip
    assert process.stdout is not None
    async with asyncio.timeout(30):
        lines = [(await process.stdout.readline()).decode().partition(" billing ")[2] for _ in range(2)]
        await insert(topic="order.sent", **{**DONE, "finished_at": SOON})
        lines.append((await process.stdout.readline()).decode().partition(" billing ")[2])
        process.send_signal(signal.SIGINT)
        rest, _ = await process.communicate()
    assert lines == [
        "job 2 order.paid order-1, attempt 1: status: answered 503\n",
        "job 4 order.paid, attempt 2: delivered\n",
        "job 5 order.sent, attempt 2: delivered\n",
    ]
    assert (rest, process.returncode) == (b"", 0)


@pytest.mark.parametrize(("finished", "warnings"), [(2, 0), (3, 1)])
async def test_tail_warns_if_more_jobs_finish_than_one_poll_reads(
    database: str, insert: Insert, monkeypatch: pytest.MonkeyPatch, finished: int, warnings: int
) -> None:
    monkeypatch.setattr(tail, "BATCH_SIZE", 2)
    for _ in range(finished):
        await insert(**{**DONE, "finished_at": SOON})
    stop, warned = asyncio.Event(), list[str]()
    async with Database(database, name="test", pool_size=1) as pool:
        async for _ in tail.tail(pool, stop, destination=None, entity_key=None, warn=warned.append):
            stop.set()
    assert len(warned) == warnings
