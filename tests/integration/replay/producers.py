"""Helpers for the backfill tests: producers with open transactions, and queries to insert and compare jobs."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack

import psycopg
import pytest
from psycopg import IsolationLevel

from tests.support.moves import move_jobs
from tests.support.queries import Connection, column, value

ENQUEUE = b"SELECT outbox.enqueue_ordered('t', %s, to_json(%s::text))"
# Returns a destination's payloads for each entity, in delivery order.
CONTENT = """
SELECT jsonb_object_agg(e.entity_key, e.events)
  FROM (SELECT entity_key, array_agg(payload::text ORDER BY outbox.position_of(j)) AS events
          FROM outbox.job j
         WHERE destination = %s
         GROUP BY entity_key) e
"""
Begin = Callable[..., Awaitable[Connection]]


@pytest.fixture
async def begin(database: str) -> AsyncIterator[Begin]:
    """A factory that opens a producer's transaction and makes it take a snapshot."""
    async with AsyncExitStack() as stack:

        async def open_(level: IsolationLevel = IsolationLevel.READ_COMMITTED) -> Connection:
            producer = await stack.enter_async_context(await psycopg.AsyncConnection.connect(database))
            await producer.set_isolation_level(level)
            await producer.execute("SELECT count(*) FROM outbox.destination")
            return producer

        yield open_


async def enqueue_swapped(connection: Connection, entity_key: str, *events: str) -> None:
    """Inserts an entity's events so that their ids are in the opposite order. The first event does not move."""
    inserted = []
    for event in reversed(events):
        before = await value(connection, "SELECT coalesce(max(id), 0) FROM outbox.job")
        await connection.execute(ENQUEUE, [entity_key, event])
        inserted.insert(0, await column(connection, "SELECT id FROM outbox.job WHERE id > %s ORDER BY id", before))
    await move_jobs(connection, *(job_id for ids in inserted[1:] for job_id in ids))


class SimulatedCrashError(Exception):
    """Raised to interrupt a backfill as if its process had crashed."""
