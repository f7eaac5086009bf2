"""Runs pgrelay's own worker and HTTP jobs, with pools sized as its production guide recommends.

Each pgrelay job contains its target URL, so the producer reads BENCH_URL from the environment.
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

from benchmarks.peers.commands import Job, Put, run_command


def configure(dsn: str, **settings: object) -> None:
    """Sets PGRELAY_* environment variables, which are pgrelay's only source of settings."""
    settings["database_url"] = dsn.replace("postgresql://", "postgresql+asyncpg://")
    os.environ.update({f"PGRELAY_{name.upper()}": str(value) for name, value in settings.items()})


async def prepare(dsn: str) -> None:
    configure(dsn)
    logging.disable(logging.INFO)  # keep Alembic's log out of the benchmark output
    await asyncio.to_thread(upgrade, load_settings())
    async with asyncpg.create_pool(dsn, min_size=1, max_size=1) as pool:
        # Set a high queue limit, so that the worker's concurrency is the only limit.
        await pool.execute("INSERT INTO pgrelay_queue (name, concurrency_limit) VALUES ('default', 256)")


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    configure(dsn)
    client, engine = PgRelayClient.from_env(), create_engine(load_settings())

    async def put(jobs: Sequence[Job]) -> None:
        async with create_session_factory(engine).begin() as session:
            for payload, _ in jobs:
                body = [json.loads(payload)]  # pgrelay accepts only an object or an array
                await client.enqueue_http(session=session, name="bench", url=os.environ["BENCH_URL"], json_body=body)

    yield put
    await engine.dispose()


async def run(dsn: str, _url: str, slots: int) -> None:
    """Replaces this process with `pgrelay worker`."""
    configure(
        dsn,
        worker_concurrency=slots,
        worker_batch_size=slots,
        worker_poll_interval_seconds=0.05,  # the minimum that pgrelay allows
        db_pool_size=slots + 2,
        http_max_connections=slots,
        http_max_keepalive_connections=slots,
        http_allowed_hosts="127.0.0.1",
        block_private_network_targets=False,
        log_level="WARNING",
    )
    os.execv(sys.executable, [sys.executable, "-m", "pgrelay", "worker"])  # noqa: S606 - no shell is needed


if __name__ == "__main__":
    asyncio.run(run_command(prepare=prepare, producer=producer, run=run))
