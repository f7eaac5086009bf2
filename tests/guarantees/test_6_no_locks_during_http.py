"""Guarantee 6: short transactions. No database transaction, row lock or connection is held during an HTTP request."""

from collections.abc import AsyncIterator

import pytest

from tests.support.modes import Mode, modes
from tests.support.queries import Connection, counts, until
from tests.support.receiver import Receiver
from tests.support.responders import ResponseBarrier
from tests.support.waiting import WAIT_TIMEOUT_S

pytestmark = modes("single")

POOL_SIZE = 2
# This also rules out row locks, which exist only within a transaction.
NO_TRANSACTION = (
    "SELECT count(xact_start) = 0 FROM pg_stat_activity"
    " WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
)


@pytest.fixture(autouse=True)
async def _receivers(mode: Mode, receiver: Receiver) -> AsyncIterator[None]:
    """Configures three destinations, of which only `quick` responds.

    The timeouts are long enough that no request or transaction times out while a test is waiting.
    """
    database = {"pool_size": POOL_SIZE, "statement_timeout_s": WAIT_TIMEOUT_S + 10}
    await mode.configure("unordered", "ordered", "quick", deadline_s=WAIT_TIMEOUT_S + 10, groups={"database": database})
    receiver.responder = hold = ResponseBarrier(lambda arrival: arrival.path != "/quick")
    yield
    hold.release()


async def open_requests(mode: Mode, count: int) -> None:
    """Starts a replica and waits until `count` requests are in flight. Half of the jobs have an entity key."""
    await mode.insert("unordered", count // 2)
    await mode.insert("ordered", count // 2, entities=count)
    await mode.start()
    await mode.receiver.wait_arrived(count)


async def test_no_transaction_is_open_during_an_http_request(mode: Mode, connection: Connection) -> None:
    await open_requests(mode, 2)

    await until(connection, NO_TRANSACTION)

    assert await counts(connection) == {"running": 2}


async def test_new_job_is_delivered_while_in_flight_requests_outnumber_database_connections(
    mode: Mode, connection: Connection
) -> None:
    await open_requests(mode, 4 * POOL_SIZE)

    [quick] = await mode.insert("quick")

    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", quick)
    assert await counts(connection) == {"running": 4 * POOL_SIZE, "done": 1}
