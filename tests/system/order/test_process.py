"""A replica that is stopped, killed or frozen, has a wrong clock, or loses its database."""

import asyncio
import signal

import psycopg
import pytest
from aiohttp import web

from tests.support.engine.jobs import Jobs
from tests.support.engine.lane import EXPIRED
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.table import rows, until, value

INSERT = (
    "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
    " SELECT 't', 'shop', 'e' || n %% %s, '{}' FROM generate_series(1, %s) n"
)
DAY_S = 86_400


class Hold:
    """A receiver that holds the first attempts of these jobs until they are released."""

    def __init__(self, *sequences: int) -> None:
        self._held = {sequence: asyncio.Event() for sequence in sequences}

    def release(self, *sequences: int) -> None:
        """Answers these jobs now."""
        for sequence in sequences:
            self._held[sequence].set()

    async def __call__(self, arrival: Arrival) -> web.StreamResponse:
        if arrival.sequence in self._held and arrival.headers["Relay-Attempt"] == "1":
            await self._held[arrival.sequence].wait()
        return await accept(arrival)


async def never(_arrival: Arrival) -> web.StreamResponse:
    await asyncio.Event().wait()
    raise AssertionError("nobody sets it")


async def test_a_job_that_kills_its_replica_is_dead_after_its_budget(
    installation: Installation, jobs: Jobs, receiver: Receiver
) -> None:
    """The budget is two attempts. The expired lease of the last one gives an extra attempt."""
    installation.configure({"shop": {"url": receiver.url(), "retry": {"max_attempts": 2}}})
    receiver.answer = never
    killer, second = await jobs.add_many(2, "e", destination="shop")
    for attempt in (1, 2, 3):
        replica = await installation.start()
        await receiver.wait_arrived(attempt)
        replica.signal(signal.SIGKILL)
        await replica.ended()
        await jobs.change(killer, EXPIRED)
    receiver.answer = accept
    replica = await installation.start()
    await replica.event("job_reclaimed", job=killer, status="dead")
    other_lane = await jobs.add("other", destination="shop")
    await until(jobs.connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", other_lane)
    assert [arrival.headers["Relay-Attempt"] for arrival in receiver.arrivals] == ["1", "2", "3", "1"]
    assert await jobs.statuses(killer, second) == ["dead", "blocked"]


async def test_a_graceful_stop_finishes_or_releases_open_requests(
    installation: Installation, jobs: Jobs, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    finished = await jobs.add_many(2, "finished", destination="shop")
    cut_off = await jobs.add_many(2, "cut off", destination="shop")
    receiver.answer = quick = Hold(finished[0], cut_off[0])
    replica = await installation.start()
    await receiver.wait_arrived(2)
    receiver.answer = accept
    await until(jobs.connection, "SELECT EXISTS (SELECT FROM outbox.replica)")
    replica.signal(signal.SIGTERM)
    await replica.event("stopping", at_once=False)
    # It leaves the fleet after its last claim, which could otherwise take the lane's next job.
    await until(jobs.connection, "SELECT NOT EXISTS (SELECT FROM outbox.replica)")
    quick.release(finished[0])
    await until(jobs.connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", finished[0])
    await replica.cut_off()
    assert await replica.ended() == 0
    assert await jobs.statuses(*finished, *cut_off) == ["done", "pending", "pending", "blocked"]
    assert await rows(jobs.connection, "SELECT sum(attempts), sum(claims) FROM outbox.job") == [(1, 2)]


@pytest.fixture
def held(receiver: Receiver) -> Hold:
    """A receiver that holds the first attempt of the first job."""
    receiver.answer = hold = Hold(1)
    return hold


async def test_jobs_of_a_killed_replica_are_reclaimed_after_the_lease(
    installation: Installation, jobs: Jobs, receiver: Receiver, held: Hold
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    head, second = await jobs.add_many(2, "e", destination="shop")
    killed = await installation.start("killed")
    await receiver.wait_arrived(1)
    killed.signal(signal.SIGKILL)
    await killed.ended()
    other = await installation.start("other")
    quiet = await jobs.add("quiet", destination="shop")
    await until(jobs.connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", quiet)
    # The lease is still valid.
    assert await jobs.statuses(head, second) == ["running", "blocked"]
    await jobs.change(head, EXPIRED)
    await other.event("job_reclaimed", job=head, status="pending")
    await until(jobs.connection, "SELECT count(*) = 3 FROM outbox.job WHERE status = 'done'")
    assert [arrival.sequence for arrival in receiver.arrivals] == [head, quiet, head, second]
    held.release(head)


async def test_the_late_result_of_a_frozen_replica_is_a_lost_lease(
    installation: Installation, jobs: Jobs, receiver: Receiver, held: Hold
) -> None:
    shop = {"shop": {"url": receiver.url()}}
    # Frozen during a sweep, it would keep a lock on its own job.
    installation.configure(shop, retention={"sweep_s": 3600})
    sleeper = await installation.start("sleeper")
    installation.configure(shop)
    head, second = await jobs.add_many(2, "e", destination="shop")
    await receiver.wait_arrived(1)
    sleeper.signal(signal.SIGSTOP)
    held.release(head)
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


async def test_a_wrong_clock_on_a_replica_changes_no_schedule(
    installation_with_wrong_clock: Installation, jobs: Jobs, receiver: Receiver, held: Hold
) -> None:
    installation_with_wrong_clock.configure({"shop": {"url": receiver.url(), "retry": {"base_s": 0.05, "cap_s": 1}}})
    lane = await jobs.add_many(2, "e", destination="shop")
    later = await jobs.add("later", destination="shop")
    await jobs.change(later, "run_at = now() + interval '1 hour'")
    await installation_with_wrong_clock.start()
    [arrival] = await receiver.wait_arrived(1)
    epoch_s = await value(jobs.connection, "SELECT extract(epoch FROM now())::float8")
    assert abs(int(arrival.headers["webhook-timestamp"]) - epoch_s) < 60
    lease = "SELECT locked_until BETWEEN now() AND now() + interval '90 s' FROM outbox.job WHERE id = %s"
    assert await value(jobs.connection, lease, lane[0])
    held.release(lane[0])
    await until(jobs.connection, "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'")
    assert [arrival.sequence for arrival in receiver.arrivals] == lane
    assert await jobs.statuses(later) == ["pending"]


async def test_results_survive_a_restart_of_the_database(
    installation: Installation, database: str, receiver: Receiver, postgres: Postgres
) -> None:
    lanes, count, slots = 4, 24, 4
    receiver.answer = hold = Hold(*range(1, slots + 1))
    installation.configure({"shop": {"url": receiver.url(), "max_in_flight": slots}})
    replicas = await installation.start_two()
    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as producer:
        await producer.execute(INSERT, (lanes, count // 2))
        await receiver.wait_arrived(slots)
        # A durable commit also writes the earlier claims to the disk.
        await producer.execute(INSERT, (lanes, count // 2))
        await asyncio.to_thread(postgres.kill)
    hold.release(*range(1, slots + 1))
    for replica in replicas:
        await replica.event("database_away")
    await asyncio.to_thread(postgres.start)
    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
        await until(connection, "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'", count)
        assert await rows(connection, "SELECT count(*) FROM outbox.job") == [(count,)]
    for lane in range(lanes):
        delivered = [arrival.sequence for arrival in receiver.arrivals if arrival.sequence % lanes == lane]
        assert delivered == sorted(delivered)
        assert len(set(delivered)) == count // lanes
    assert len(receiver.arrivals) <= count + slots
    assert [await replica.stop() for replica in replicas] == [0, 0]
