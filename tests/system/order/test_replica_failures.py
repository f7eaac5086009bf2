"""What happens to in-flight jobs when a replica is stopped, killed or frozen."""

import signal

import pytest

from tests.support.engine.jobs import Jobs
from tests.support.engine.lane import EXPIRED
from tests.support.installation import Installation
from tests.support.queries import rows, until
from tests.support.receiver import Receiver, accept
from tests.support.responders import ResponseBarrier, first_attempt_of, never_respond

pytestmark = pytest.mark.slow


async def test_job_that_keeps_crashing_its_replica_eventually_becomes_a_dead_letter(
    installation: Installation, jobs: Jobs, receiver: Receiver
) -> None:
    """`max_attempts` is 2. The job gets a third attempt because the lease of its last attempt expired."""
    installation.configure({"shop": {"url": receiver.url(), "retry": {"max_attempts": 2}}})
    receiver.responder = never_respond
    killer, second = await jobs.add_many(2, "e", destination="shop")
    for attempt in (1, 2, 3):
        replica = await installation.start()
        await receiver.wait_arrived(attempt)
        replica.signal(signal.SIGKILL)
        await replica.ended()
        await jobs.change(killer, EXPIRED)
    receiver.responder = accept
    replica = await installation.start()
    await replica.event("job_reclaimed", job=killer, status="dead")
    other_lane = await jobs.add("other", destination="shop")
    await until(jobs.connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", other_lane)
    assert [arrival.headers["Relay-Attempt"] for arrival in receiver.arrivals] == ["1", "2", "3", "1"]
    assert await jobs.statuses(killer, second) == ["dead", "blocked"]


async def test_shutdown_settles_finished_requests_and_releases_aborted_ones(
    installation: Installation, jobs: Jobs, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    finished = await jobs.add_many(2, "finished", destination="shop")
    cut_off = await jobs.add_many(2, "cut off", destination="shop")
    quick = ResponseBarrier()
    receiver.responder = lambda arrival: (quick if arrival.sequence == finished[0] else never_respond)(arrival)
    replica = await installation.start()
    await receiver.wait_arrived(2)
    receiver.responder = accept
    await until(jobs.connection, "SELECT EXISTS (SELECT FROM outbox.replica)")
    replica.signal(signal.SIGTERM)
    await replica.event("stopping", at_once=False)
    # The replica deletes its row after its last claim. Wait for that, or a claim could take the lane's next job.
    await until(jobs.connection, "SELECT NOT EXISTS (SELECT FROM outbox.replica)")
    quick.release()
    await until(jobs.connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", finished[0])
    await replica.force_stop()
    assert await replica.ended() == 0
    assert await jobs.statuses(*finished, *cut_off) == ["done", "pending", "pending", "blocked"]
    assert await rows(jobs.connection, "SELECT sum(attempts), sum(claims) FROM outbox.job") == [(1, 2)]


async def test_frozen_replica_logs_lease_lost_and_its_late_result_changes_nothing(
    installation: Installation, jobs: Jobs, receiver: Receiver
) -> None:
    shop = {"shop": {"url": receiver.url()}}
    receiver.responder = hold = ResponseBarrier(first_attempt_of(1))
    # Disable the retention sweep: a replica frozen during a sweep would keep a lock on its own job.
    installation.configure(shop, retention={"sweep_s": 3600})
    sleeper = await installation.start("sleeper")
    installation.configure(shop)
    head, second = await jobs.add_many(2, "e", destination="shop")
    await receiver.wait_arrived(1)
    sleeper.signal(signal.SIGSTOP)
    hold.release()
    await jobs.change(head, EXPIRED)
    other = await installation.start("other")
    await other.event("job_reclaimed", job=head, status="pending")
    await until(jobs.connection, "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'")
    before = await jobs.row(head)
    sleeper.signal(signal.SIGCONT)
    await sleeper.event("lease_lost", job=head, claims=1)
    assert await sleeper.stop() == 0
    assert await jobs.row(head) == before
    assert [(arrival.sequence, arrival.headers["Relay-Attempt"]) for arrival in receiver.arrivals] == [
        (head, "1"),
        (head, "2"),
        (second, "1"),
    ]
