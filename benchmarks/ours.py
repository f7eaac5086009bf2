"""Runs the relay as a system under test: one replica with default settings, including leases, signing and metrics.

The environment variable BENCH_SETTINGS adds configuration sections as JSON. BENCH_PROGRAM names a module to run instead
of `relay`.
"""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg

from benchmarks.kit.jobs import DESTINATION
from benchmarks.peers.commands import Job, Put, run_command
from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.maintenance.deletion import prune_jobs

_INSERT = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 'bench', 'bench', j.entity_key, j.payload::json
  FROM unnest(%s::text[], %s::text[]) AS j (payload, entity_key)
"""
#: The INSERT from the README, for a destination that subscribes to the topic `bench`.
INSERT_BY_TOPIC = b"INSERT INTO outbox.job (topic, payload, entity_key) VALUES ('bench', %s, %s)"


async def prepare(dsn: str) -> None:
    """Installs the outbox with the command, so that each release gets its own defaults."""
    command, environment = [sys.executable, "-m", "relay", "migrate"], os.environ | {"RELAY_DATABASE_DSN": dsn}
    subprocess.run(command, env=environment, stdout=subprocess.DEVNULL, check=True)  # noqa: ASYNC221 - nothing else runs


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    """Yields a function that inserts jobs with plain SQL, as an application does."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:

        async def put(jobs: Sequence[Job]) -> None:
            if len(jobs) == 1:
                await connection.execute(INSERT_BY_TOPIC, jobs[0])
            else:
                payloads, keys = zip(*jobs, strict=True)
                await connection.execute(_INSERT, (list(payloads), list(keys)))

        yield put


async def run(dsn: str, url: str, slots: int) -> None:
    """Replaces this process with `relay run`, so that the measured process is the same one that users start."""
    destination = {"url": url, "topics": ["bench"], "secrets": [{"env": "BENCH_SECRET"}], "max_in_flight": slots}
    settings = {
        "database": {"dsn": dsn},
        "log": {"level": "warning"},
        "destinations": {DESTINATION: destination},
        **json.loads(os.environ.get("BENCH_SETTINGS", "{}")),
    }
    config = Path(tempfile.mkdtemp(dir=os.environ["BENCH_HOME"])) / "relay.yaml"
    config.write_text(json.dumps(settings))
    relay = [sys.executable, "-m", "relay", "-c", str(config)]
    subprocess.run([*relay, "sync"], stdout=subprocess.DEVNULL, check=True)  # noqa: ASYNC221 - nothing else runs
    program = os.environ.get("BENCH_PROGRAM", "relay")
    os.execv(sys.executable, [sys.executable, "-m", program, "-c", str(config), "run"])  # noqa: S606 - needs no shell


async def retain(dsn: str) -> None:
    """Deletes the delivered jobs as a replica's retention does, without its pauses."""
    batch = RetentionSection().batch
    async with Database(dsn, name="retention", pool_size=1) as database:
        deleted = await prune_jobs(database, 0.0, limit=batch)
        while deleted.rows == batch:
            deleted = await prune_jobs(database, 0.0, limit=batch, after=deleted.up_to)


if __name__ == "__main__":
    asyncio.run(run_command(prepare=prepare, producer=producer, run=run, retain=retain))
