"""The textbook job queue, as a baseline: each worker claims one row and completes it, in two transactions.

A claim is one UPDATE around SELECT ... FOR UPDATE SKIP LOCKED LIMIT 1, and a completion is one UPDATE by id. The
workers share a pool of 20 connections. There are no leases, lanes, signatures or batches.

With BENCH_TABLE=ours, the queue uses the relay's table, which has more constraints and indexes than this design needs.
Otherwise it uses a minimal table with one index on pending jobs. In both cases, every claim uses an index.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

import aiohttp
import psycopg
from psycopg_pool import AsyncConnectionPool

from benchmarks.peers.commands import Job, Put, run_command
from benchmarks.peers.post import session
from relay.database.schema.migrate import migrate

_EMPTY_S = 0.1
TABLE = b"""
CREATE SCHEMA textbook;
CREATE TABLE textbook.job (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    status text NOT NULL DEFAULT 'pending',
    run_at timestamptz NOT NULL DEFAULT now(),
    started_at timestamptz,
    finished_at timestamptz,
    idempotency_key uuid NOT NULL DEFAULT gen_random_uuid(),
    payload json NOT NULL
);
CREATE INDEX job_pending ON textbook.job (run_at, id) WHERE status = 'pending';
"""


@dataclass(frozen=True)
class Statements:
    """The SQL statements for one job table."""

    insert: bytes
    claim: bytes
    complete: bytes


TEXTBOOK_STATEMENTS = Statements(
    insert=b"INSERT INTO textbook.job (payload) SELECT payload::json FROM unnest(%s::text[]) AS payload",
    claim=b"""
UPDATE textbook.job SET status = 'running', started_at = now()
 WHERE id = (SELECT id FROM textbook.job
              WHERE status = 'pending' AND run_at <= now()
              ORDER BY run_at, id LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING id, idempotency_key::text, convert_to(payload::text, 'UTF8')
""",
    complete=b"UPDATE textbook.job SET status = 'done', finished_at = now() WHERE id = %s",
)
RELAY_STATEMENTS = Statements(
    insert=b"""
INSERT INTO outbox.job (topic, destination, payload)
SELECT 'bench', 'bench', payload::json FROM unnest(%s::text[]) AS payload
""",
    # With a literal `false`, PostgreSQL would rewrite the condition as `attempts <= 0`, which no index matches.
    claim=b"""
UPDATE outbox.job SET status = 'running', locked_by = 'textbook', locked_until = now() + interval '1 minute',
                      claims = claims + 1, attempts = attempts + 1
 WHERE id = (SELECT id FROM outbox.job
              WHERE status = 'pending' AND destination = 'bench' AND priority = 1
                AND (attempts > 0) = (SELECT false) AND run_at <= now()
              ORDER BY run_at, id LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING id, idempotency_key, convert_to(payload::text, 'UTF8')
""",
    complete=b"""
UPDATE outbox.job SET status = 'done', finished_at = now(), holds_lane = false, locked_by = NULL, locked_until = NULL
 WHERE id = %s
""",
)
STATEMENTS = RELAY_STATEMENTS if os.environ.get("BENCH_TABLE") == "ours" else TEXTBOOK_STATEMENTS


async def prepare(dsn: str) -> None:
    """Creates the job table."""
    if STATEMENTS is RELAY_STATEMENTS:
        await migrate(dsn, compress_if_new=True)
        return
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        await connection.execute(TABLE)


@asynccontextmanager
async def producer(dsn: str) -> AsyncIterator[Put]:
    """Yields a function that inserts jobs with plain SQL."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:

        async def put(jobs: Sequence[Job]) -> None:
            await connection.execute(STATEMENTS.insert, ([payload for payload, _ in jobs],))

        yield put


async def work(pool: AsyncConnectionPool, http: aiohttp.ClientSession, url: str) -> None:
    """Runs one worker's claim, send and complete loop forever."""
    while True:
        async with pool.connection() as connection:
            row = await (await connection.execute(STATEMENTS.claim)).fetchone()
        if row is None:
            await asyncio.sleep(_EMPTY_S)
            continue
        headers = {"Content-Type": "application/json", "Idempotency-Key": row[1]}
        async with http.post(url, data=row[2], headers=headers) as response:
            await response.read()
        async with pool.connection() as connection:
            await connection.execute(STATEMENTS.complete, (row[0],))


async def run(dsn: str, url: str, slots: int) -> None:
    """Runs `slots` workers until SIGTERM kills the process. Canceling a worker during a query may not stop it."""
    async with (
        AsyncConnectionPool(dsn, min_size=20, max_size=20, kwargs={"autocommit": True}, timeout=120) as pool,
        session() as http,
    ):
        await asyncio.gather(*(work(pool, http, url) for _ in range(slots)))


if __name__ == "__main__":
    asyncio.run(run_command(prepare=prepare, producer=producer, run=run))
