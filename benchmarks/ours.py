"""The relay as a side of the benchmark: one replica with its defaults, claims, leases, signatures and metrics on.

In the environment, BENCH_SETTINGS are groups of settings, as JSON, and BENCH_PROGRAM is a module to run in the place of
`relay`.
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
from benchmarks.peers.verbs import Job, Put, run_command
from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.maintenance.deletion import prune_jobs

_INSERT = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 'bench', 'bench', j.entity_key, j.payload::json
  FROM unnest(%s::text[], %s::text[]) AS j (payload, entity_key)
"""
#: The INSERT of the README, for a destination that subscribes to the topic `bench`.
INSERT_BY_TOPIC = b"INSERT INTO outbox.job (topic, payload, entity_key) VALUES ('bench', %s, %s)"


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    """Inserts by SQL, as producers do."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:

        async def put(jobs: Sequence[Job]) -> None:
            if len(jobs) == 1:
                await connection.execute(INSERT_BY_TOPIC, jobs[0])
            else:
                payloads, keys = zip(*jobs, strict=True)
                await connection.execute(_INSERT, (list(payloads), list(keys)))

        yield put


async def run(dsn: str, url: str, slots: int) -> None:
    """Becomes the relay: what is measured is the process that a user starts."""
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
    os.execv(sys.executable, [sys.executable, "-m", program, "-c", str(config), "run"])  # noqa: S606 - no shell is meant


async def retain(dsn: str) -> None:
    """Deletes the delivered jobs as a replica's retention does, without its pauses."""
    batch = RetentionSection().batch
    async with Database(dsn, name="retention", pool_size=1) as database:
        deleted = await prune_jobs(database, 0.0, limit=batch)
        while deleted.rows == batch:
            deleted = await prune_jobs(database, 0.0, limit=batch, after=deleted.up_to)


if __name__ == "__main__":
    asyncio.run(run_command(prepare=migrate, producer=producer, run=run, retain=retain))
