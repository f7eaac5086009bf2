"""Backlogs in several databases."""

import contextlib
from collections.abc import AsyncIterator, Mapping

from psycopg import AsyncConnection

from benchmarks.kit.jobs import DESTINATION
from benchmarks.kit.ledger import Ledger

# Each entity has four jobs, interleaved in groups of 250 entities. All databases use the same entity keys.
JOBS = """
INSERT INTO outbox.job (topic, destination, entity_key, created_at, run_at, payload)
SELECT %(database)s, %(destination)s, n / 1000 || '-' || n %% 250, now(), now(), to_json(repeat('x', 498))
  FROM generate_series(0, %(jobs)s::integer - 1) AS n
 ORDER BY n
RETURNING id
"""


@contextlib.asynccontextmanager
async def uncommitted_backlogs(
    connections: Mapping[str, AsyncConnection], ledger: Ledger, jobs: int
) -> AsyncIterator[int]:
    """Inserts `jobs` evenly across the databases, and yields the total. The jobs commit when the block ends."""
    share = jobs // len(connections)
    async with contextlib.AsyncExitStack() as transactions:
        for name, connection in connections.items():
            await transactions.enter_async_context(connection.transaction())
            cursor = await connection.execute(JOBS, {"database": name, "destination": DESTINATION, "jobs": share})
            ledger.expect((name, job) for (job,) in await cursor.fetchall())
        yield share * len(connections)
