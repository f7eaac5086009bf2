"""While a receiver has not answered, its request holds nothing in the database."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.table import Connection, counts, until
from tests.support.waiting import PATIENCE_S

POOL_SIZE = 2
# Every second job has an entity key.
INSERT = (
    "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
    " SELECT 't', %s, CASE WHEN n %% 2 = 0 THEN n::text END, '{}' FROM generate_series(1, %s) n"
)
# Without a transaction there is no row lock either.
NO_TRANSACTION = (
    "SELECT count(xact_start) = 0 FROM pg_stat_activity"
    " WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
)


@pytest.fixture(autouse=True)
async def _replica(installation: Installation, receiver: Receiver) -> AsyncIterator[None]:
    """A replica whose requests to `slow` stay open. No timeout ends them, or a transaction, while a test waits."""
    ended = asyncio.Event()

    async def answer(arrival: Arrival) -> web.StreamResponse:
        if arrival.path == "/slow":
            await ended.wait()
        return await accept(arrival)

    receiver.answer = answer
    installation.configure(
        {"slow": {"url": receiver.url("/slow")}, "quick": {"url": receiver.url()}},
        defaults={"deadline_s": PATIENCE_S + 10},
        database={"pool_size": POOL_SIZE, "statement_timeout_s": PATIENCE_S + 10},
    )
    await installation.start()
    yield
    ended.set()


async def test_no_transaction_is_open_during_a_request(connection: Connection, receiver: Receiver) -> None:
    await connection.execute(INSERT, ("slow", 2))
    await receiver.wait_arrived(2)
    await until(connection, NO_TRANSACTION)
    assert await counts(connection) == {"running": 2}


async def test_more_open_requests_than_connections_keep_no_other_job_from_the_database(
    connection: Connection, receiver: Receiver
) -> None:
    slow = 4 * POOL_SIZE
    await connection.execute(INSERT, ("slow", slow))
    await receiver.wait_arrived(slow)
    await connection.execute(INSERT, ("quick", 1))
    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE destination = 'quick'")
    assert await counts(connection) == {"running": slow, "done": 1}
