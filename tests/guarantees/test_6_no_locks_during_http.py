"""6. No transaction, row lock or connection is held during an HTTP call."""

from collections.abc import AsyncIterator

import pytest

from tests.support.modes import Mode, modes
from tests.support.queries import Connection, counts, until
from tests.support.receiver import Receiver
from tests.support.responders import ResponseBarrier
from tests.support.waiting import WAIT_TIMEOUT_S

pytestmark = modes("single")

POOL_SIZE = 2
# Without a transaction there is no row lock either.
NO_TRANSACTION = (
    "SELECT count(xact_start) = 0 FROM pg_stat_activity"
    " WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
)


@pytest.fixture(autouse=True)
async def _receivers(mode: Mode, receiver: Receiver) -> AsyncIterator[None]:
    """Only `quick` answers. No timeout ends a request, or a transaction, while a test waits."""
    database = {"pool_size": POOL_SIZE, "statement_timeout_s": WAIT_TIMEOUT_S + 10}
    await mode.configure("unordered", "ordered", "quick", deadline_s=WAIT_TIMEOUT_S + 10, groups={"database": database})
    receiver.answer = hold = ResponseBarrier(lambda arrival: arrival.path != "/quick")
    yield
    hold.release()


async def open_requests(mode: Mode, count: int) -> None:
    """Starts a replica, and waits until it has so many open requests. Half of their jobs have an entity key."""
    await mode.insert("unordered", count // 2)
    await mode.insert("ordered", count // 2, entities=count)
    await mode.start()
    await mode.receiver.wait_arrived(count)


async def test_no_transaction_is_open_during_a_request(mode: Mode, connection: Connection) -> None:
    await open_requests(mode, 2)

    await until(connection, NO_TRANSACTION)

    assert await counts(connection) == {"running": 2}


async def test_more_open_requests_than_connections_keep_no_other_job_from_the_database(
    mode: Mode, connection: Connection
) -> None:
    await open_requests(mode, 4 * POOL_SIZE)

    [quick] = await mode.insert("quick")

    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", quick)
    assert await counts(connection) == {"running": 4 * POOL_SIZE, "done": 1}
