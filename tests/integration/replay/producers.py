"""Producers with open transactions, and the jobs that a backfill must leave for them."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack

import psycopg
import pytest
from psycopg import IsolationLevel

from tests.support.queries import Connection

ENQUEUE = b"SELECT outbox.enqueue_ordered('t', %s, to_json(%s::text))"
# What a destination has of each entity, in the order in which it is delivered.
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
    """Opens a transaction of a producer that has taken its snapshot."""
    async with AsyncExitStack() as stack:

        async def open_(level: IsolationLevel = IsolationLevel.READ_COMMITTED) -> Connection:
            producer = await stack.enter_async_context(await psycopg.AsyncConnection.connect(database))
            await producer.set_isolation_level(level)
            await producer.execute("SELECT count(*) FROM outbox.destination")
            return producer

        yield open_


class SimulatedCrashError(Exception):
    """The process has ended."""
