"""Helpers for the backfill tests: producers with open transactions, and queries to insert and compare jobs."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack

import psycopg
import pytest
from psycopg import IsolationLevel

from tests.support.queries import Connection

ENQUEUE = b"SELECT outbox.enqueue_ordered('t', %s, to_json(%s::text))"
# Returns a destination's payloads for each entity, in delivery order.
CONTENT = """
SELECT jsonb_object_agg(e.entity_key, e.events)
  FROM (SELECT entity_key, array_agg(payload::text ORDER BY id) AS events
          FROM outbox.job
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


class SimulatedCrashError(Exception):
    """Raised to interrupt a backfill as if its process had crashed."""
