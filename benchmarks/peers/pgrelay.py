"""pgrelay: its own worker and its own HTTP jobs, with pools as its page on production sizes them.

A job names its receiver, so the producer reads BENCH_URL from the environment.
"""

import asyncio
import json
import logging
import os
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import asyncpg
from pgrelay.config.settings import load_settings
from pgrelay.db.migrations import upgrade
from pgrelay.db.session import create_engine, create_session_factory
from pgrelay.sdk.client import PgRelayClient

from benchmarks.peers.verbs import Job, Put, run_command


def configure(dsn: str, **settings: object) -> None:
    """It reads its settings only from the environment."""
    settings["database_url"] = dsn.replace("postgresql://", "postgresql+asyncpg://")
    os.environ.update({f"PGRELAY_{name.upper()}": str(value) for name, value in settings.items()})


async def prepare(dsn: str) -> None:
    configure(dsn)
    logging.disable(logging.INFO)  # Alembic's lines would stand among the figures
    await asyncio.to_thread(upgrade, load_settings())
    async with asyncpg.create_pool(dsn, min_size=1, max_size=1) as pool:
        # The worker's concurrency is to be the only limit.
        await pool.execute("INSERT INTO pgrelay_queue (name, concurrency_limit) VALUES ('default', 256)")


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    configure(dsn)
    client, engine = PgRelayClient.from_env(), create_engine(load_settings())

    async def put(jobs: Sequence[Job]) -> None:
        async with create_session_factory(engine).begin() as session:
            for payload, _ in jobs:
                body = [json.loads(payload)]  # it takes only an object or an array
                await client.enqueue_http(session=session, name="bench", url=os.environ["BENCH_URL"], json_body=body)

    yield put
    await engine.dispose()


async def run(dsn: str, _url: str, slots: int) -> None:
    """Becomes `pgrelay worker`."""
    configure(
        dsn,
        worker_concurrency=slots,
        worker_batch_size=slots,
        worker_poll_interval_seconds=0.05,  # the shortest that it allows
        db_pool_size=slots + 2,
        http_max_connections=slots,
        http_max_keepalive_connections=slots,
        http_allowed_hosts="127.0.0.1",
        block_private_network_targets=False,
        log_level="WARNING",
    )
    os.execv(sys.executable, [sys.executable, "-m", "pgrelay", "worker"])  # noqa: S606 - no shell is meant


if __name__ == "__main__":
    asyncio.run(run_command(prepare=prepare, producer=producer, run=run))
