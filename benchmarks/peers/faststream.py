"""Runs faststream-outbox with asyncpg, a subscriber that handles rows directly, and batched deletes."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from faststream_outbox import OutboxBroker, make_outbox_table
from faststream_outbox.annotations import OutboxMessage
from sqlalchemy import MetaData
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine

from benchmarks.peers.commands import Job, Put, run_command
from benchmarks.peers.post import post, session, wait_for_sigterm

METADATA = MetaData()
TABLE = make_outbox_table(METADATA, table_name="outbox")


def engine(dsn: str, pool_size: int = 5) -> AsyncEngine:
    return create_async_engine(dsn.replace("postgresql://", "postgresql+asyncpg://"), pool_size=pool_size)


async def prepare(dsn: str) -> None:
    async with engine(dsn).begin() as connection:
        await connection.run_sync(METADATA.create_all)


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    source = engine(dsn)
    outbox = OutboxBroker(source, outbox_table=TABLE)

    async def put(jobs: Sequence[Job]) -> None:
        publish = outbox.publish if len(jobs) == 1 else outbox.publish_batch
        async with source.begin() as connection:
            await publish(*(payload.encode() for payload, _ in jobs), queue="bench", session=connection)

    yield put
    await source.dispose()


async def run(dsn: str, url: str, slots: int) -> None:
    # The broker does not start without one connection per worker, plus one for fetching.
    outbox = OutboxBroker(engine(dsn, slots + 6), outbox_table=TABLE, logger=None)
    async with session() as http:

        @outbox.subscriber(
            "bench",
            max_workers=slots,
            fetch_batch_size=slots,
            min_fetch_interval=0.05,
            terminal_flush_batch_size=slots,
        )
        async def deliver(message: OutboxMessage) -> None:
            await post(http, url, f"faststream-{message.raw_message.id}", message.body)

        async with outbox:
            await outbox.start()
            await wait_for_sigterm()


if __name__ == "__main__":
    asyncio.run(run_command(prepare=prepare, producer=producer, run=run))
