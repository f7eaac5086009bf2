"""Results and requests that arrive after a job's lease has expired."""

from collections.abc import Awaitable, Callable

import pytest

from relay.database.connection.pool import Database
from relay.http.sender import Sender
from relay.model.destination import Destination
from tests.support.engine.jobs import Jobs, claim, dead, done, reclaim, retry, settled_ids
from tests.support.engine.lane import EXPIRED, deliver, redrive
from tests.support.engine.standalone import new_deliverer
from tests.support.engine.store import Store
from tests.support.receiver import Receiver


@pytest.mark.parametrize("itself", [False, True], ids=["another claims it", "the same claims it"])
async def test_result_settled_after_the_lease_expired_changes_nothing(
    store: Store, other: Store, jobs: Jobs, *, itself: bool
) -> None:
    next_one = store if itself else other
    head, second = await jobs.add_many(2, "e")
    [old] = await claim(store)
    await jobs.change(head, EXPIRED)
    assert [job.status for job in await reclaim(other)] == ["pending"]
    # The job no longer has a lease, but its claim count is unchanged.
    assert settled_ids(await store.settle([done(old)])) == set()
    [again] = await claim(next_one)
    assert (again.id, again.idempotency_key, again.attempts) == (head, old.idempotency_key, 2)
    before = await jobs.row(head)
    for late in (done(old, chain=True), retry(old, 0.0, chain=True), dead(old, blocks=False, chain=True)):
        settled = await store.settle([late])
        # A replica treats an id that is missing from the settle result as a lost lease.
        assert (settled_ids(settled), settled.started, settled.due) == (set(), [], [])
    assert await jobs.row(head) == before
    assert await jobs.statuses(second) == ["blocked"]
    assert [job.id for job in (await next_one.settle([done(again, chain=True)])).started] == [second]


async def test_request_headers_let_a_receiver_recognize_late_and_redriven_requests(
    store: Store, other: Store, jobs: Jobs, receiver: Receiver, open_database: Callable[..., Awaitable[Database]]
) -> None:
    destination = Destination("a", receiver.url())
    head, second = await jobs.add_many(2, "e")
    async with Sender() as sender:
        deliverer = new_deliverer(sender.send)
        [old] = await claim(store)
        await jobs.change(head, EXPIRED)
        await reclaim(other)
        [again] = await claim(other)
        await deliverer.deliver(again, destination)
        [successor] = (await other.settle([dead(again, blocks=False, chain=True)])).started
        await deliverer.deliver(successor, destination)
        await other.settle([done(successor)])
        # The request of the first claim arrives only now.
        await deliverer.deliver(old, destination)
        await redrive(await open_database(), head, force=True)
        [redriven] = await claim(other)
        await deliverer.deliver(redriven, destination)
    names = ("Relay-Sequence", "Relay-Attempt", "Relay-Redrive")
    assert [tuple(arrival.headers.get(name) for name in names) for arrival in receiver.arrivals] == [
        (str(head), "2", None),
        (str(second), "1", None),
        (str(head), "1", None),
        (str(head), "1", "true"),
    ]
    keys = [arrival.key for arrival in receiver.arrivals]
    assert [key == keys[0] for key in keys] == [True, False, True, True]
    assert await deliver(other) == []
