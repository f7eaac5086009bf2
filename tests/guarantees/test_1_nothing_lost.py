"""Guarantee 1: no lost jobs. A committed job is delivered, or you can see why it is waiting or was discarded."""

import asyncio

import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.maintenance.deletion import prune_jobs
from tests.support import oracle
from tests.support.databases import connected
from tests.support.engine.jobs import Jobs, claim, dead, retry
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store
from tests.support.installation import Installation
from tests.support.latency_proxy import LatencyProxy
from tests.support.modes import Mode, modes
from tests.support.postgres import Postgres
from tests.support.queries import Connection, counts, rows, until, value
from tests.support.receiver import Receiver, accept, status
from tests.support.responders import ResponseBarrier, first_attempt_of
from tests.support.waiting import eventually

AGE = """
UPDATE outbox.job
   SET created_at = now() - interval '10 years', run_at = now() - interval '10 years',
       finished_at = CASE WHEN status = 'dead' OR id = %s THEN now() - interval '10 years' ELSE finished_at END
"""


# Some modes are excluded because a relay that has disconnected from the database would not notice the crash.
@modes("single", without=["sleeping", "run"])
async def test_every_committed_job_is_delivered_despite_a_database_crash(
    mode: Mode, receiver: Receiver, database: str, postgres: Postgres
) -> None:
    lanes = 4
    await mode.configure("shop", max_in_flight=lanes)
    receiver.responder = hold = ResponseBarrier(first_attempt_of(*range(1, lanes + 1)))
    replicas = await mode.installation.start_two()
    committed = await mode.insert("shop", 12, entities=lanes)
    await receiver.wait_arrived(lanes)
    committed += await mode.insert("shop", 12, entities=lanes)

    await asyncio.to_thread(postgres.kill)
    try:
        hold.release()
        for replica in replicas:
            await replica.event("database_away")
    finally:
        await asyncio.to_thread(postgres.start)

    async with connected(database) as connection:
        await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
        assert await counts(connection) == {"done": len(committed)}
    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals), committed) == []
    assert len(receiver.arrivals) <= len(committed) + lanes
    assert [await replica.stop() for replica in replicas] == [0, 0]


@modes("single")
async def test_job_that_exhausts_max_attempts_is_kept_as_a_dead_letter_with_its_history(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop", retry={"max_attempts": 3, "base_s": 0.05})
    receiver.responder = status(500)
    await mode.insert("shop")
    await mode.insert("shop", max_attempts=1)

    replica = await mode.start()

    await replica.event("job_dead", job=1, attempts=3)
    await replica.event("job_dead", job=2, attempts=1)
    found = await rows(connection, "SELECT status, attempts, claims FROM outbox.job ORDER BY id")
    assert found == [("dead", 3, 3), ("dead", 1, 1)]
    assert await value(connection, "SELECT count(*) FROM outbox.attempt") == 4

    # A dead letter is not sent again.
    receiver.responder = accept
    [later] = await mode.insert("shop")
    await mode.restart_if_run()
    assert len(await receiver.wait_until(lambda arrivals: arrivals[-1].sequence == later)) == 5


# Only in these two modes does the relay connect through the latency proxy and stay connected between jobs.
@modes("single", "endpoint", without=["several", "sleeping", "run"])
async def test_late_committing_job_is_delivered_under_steady_traffic_and_network_latency(
    mode: Mode, connection: Connection, receiver: Receiver, database: str
) -> None:
    """The late job is more than 2 s older than the last claimed job, so it is outside any claim's lookback window."""

    async def deliver_another() -> list[int]:
        [job] = await mode.insert("shop")
        arrivals = await receiver.wait_until(lambda arrivals: any(each.sequence == job for each in arrivals))
        return [each.sequence for each in arrivals]

    async def late_job_has_arrived() -> bool:
        return late in await deliver_another()

    installation = mode.installation
    await mode.configure("shop")
    async with (
        LatencyProxy(int(conninfo_to_dict(installation.dsn)["port"]), 0, 50) as far,
        connected(database) as producer,
    ):
        installation.environment["RELAY_DATABASE_DSN"] = make_conninfo(installation.dsn, port=far.port)
        replica = await mode.start()
        async with producer.transaction():
            [late] = await mode.insert("shop", into=producer)
            while await value(producer, "SELECT clock_timestamp() < now() + interval '3 s'"):
                await deliver_another()
            await deliver_another()

        await eventually(late_job_has_arrived)

        assert await replica.stop() == 0
    assert await value(connection, "SELECT attempts FROM outbox.job WHERE id = %s", late) == 1


async def test_jobs_for_an_unconfigured_destination_are_left_unchanged(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    unknown = "SELECT xmin::text, j.* FROM outbox.job j WHERE destination = 'elsewhere' ORDER BY id"
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.start()
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " VALUES ('t', 'elsewhere', 'a', '{}'), ('t', 'elsewhere', 'a', '{}'), ('t', 'shop', 'a', '{}')"
    )
    before = await rows(connection, unknown)

    await receiver.wait_for(1)
    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE destination = 'shop'")

    assert await rows(connection, unknown) == before
    assert await counts(connection) == {"pending": 2, "done": 1}


@pytest.mark.parametrize("head", ["dead", "in backoff", "running"])
async def test_retention_deletes_only_done_and_discarded_jobs(store: Store, jobs: Jobs, head: str) -> None:
    lane = await jobs.add_many(3, "e")
    [job] = await claim(store)
    if head != "running":
        await store.settle([dead(job, blocks=True) if head == "dead" else retry(job)])
    unordered, unrouted = await jobs.add(), await jobs.add(destination=None)
    fresh = await jobs.add_many(2, "done")
    assert set(await deliver(store)) == {unordered, *fresh}
    pending = await jobs.add()
    await jobs.connection.execute(AGE, [unordered])
    assert (await prune_jobs(store.database, 3600.0, limit=100)).rows == 1
    kept = await jobs.value("SELECT array_agg(id ORDER BY id) FROM outbox.job")
    assert kept == sorted([*lane, unrouted, *fresh, pending])
