"""Replay and backfill of delivered jobs while producers keep inserting.

Quiet periods alternate with replays. Live jobs are inserted throughout, for both replayed and other entities; some of
their transactions begin before a replay and commit during it. A third of the history has moved. A replica is killed
during the last replay. Then a new destination is backfilled, again with transactions already open. All tests check the
same run.
"""

import asyncio
import json
import signal
import statistics
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import pytest
from aiohttp import web
from psycopg import AsyncConnection, IsolationLevel

from relay.database.connection.pool import Database
from relay.operator.jobs.selection import Selection
from relay.operator.replay.replays import Replays
from tests.stress.replay.oracle import as_ordered_requests, duplicate_attempts
from tests.support import oracle
from tests.support.databases import connected, temporary_database
from tests.support.installation import Installation
from tests.support.moves import move_jobs
from tests.support.percentile import p99
from tests.support.queries import column, rows, until, value
from tests.support.receiver import Arrival, Receiver, accept

# The receiver takes this long, so that the latency of live jobs consists of more than scheduling on a busy machine.
LATENCY_S = 0.02
ENTITIES, JOBS = 40, 400
RATE_PER_S = 200
LIVE_PER_S = 50
PERIOD_S = 2.0
LEASE_S, DEADLINE_S = 7.5, 2.0
HISTORY = """
INSERT INTO outbox.job (topic, entity_key, payload)
SELECT 'history', 'entity-' || n %% %s, '{}' FROM generate_series(1, %s) n
RETURNING id
"""
POSITIONS = "SELECT outbox.position_of(job) FROM outbox.job"
LIVE = "SELECT outbox.enqueue_ordered('live', %s, '{}')"
ALL_DONE = "SELECT every(status = 'done') FROM outbox.job"
# Exclude the background producer's entities, which always have an unfinished job.
ENTITIES_DONE = "SELECT every(status = 'done') FROM outbox.job WHERE entity_key LIKE 'entity-%%'"
# The events of each entity, in the order in which the two destinations get them.
ORDERS = """
SELECT e.entity_key, array_agg(e.idempotency_key ORDER BY outbox.position_of(e)) FILTER (WHERE e.destination = 'shop'),
       array_agg(e.idempotency_key ORDER BY outbox.position_of(e)) FILTER (WHERE e.destination = 'archive')
  FROM outbox.job e
 GROUP BY e.entity_key
"""
ENDED = "SELECT every(ended_at IS NOT NULL) FROM outbox.replay"
JOBS_OF = "SELECT array_agg(outbox.position_of(job)) FROM outbox.job WHERE destination = %s"

#: When something began and ended, on the monotonic clock.
Period = tuple[float, float]


@dataclass
class Observations:
    """The record of a run. `committed` and `requests` are keyed by destination."""

    history: list[int]
    quiet: list[Period]
    replays: list[Period]
    live_committed_s: dict[str, float]
    backfilled: int
    orders: list[tuple[str, list[str], list[str]]]
    committed: dict[str, list[int]]
    requests: dict[str, list[oracle.Request]]

    def of_each_replay(self) -> list[list[oracle.Request]]:
        return [[each for each in self.requests["shop"] if began <= each.began_s < end] for began, end in self.replays]

    def live_p99_ratio(self) -> float:
        """Returns the ratio of live jobs' p99 latency during a replay to that in the preceding quiet period.

        This is the median over all replays except the last, where the killed replica's jobs wait for lease expiry.
        """
        ended_s = {each.source.headers["Relay-Entity-Key"]: each.ended_s for each in reversed(self.requests["shop"])}

        def p99_s(began_s: float, until_s: float) -> float:
            return p99([ended_s[key] - at for key, at in self.live_committed_s.items() if began_s <= at < until_s])

        pairs = zip(self.quiet[:-1], self.replays[:-1], strict=True)
        return statistics.median(p99_s(*during) / p99_s(*before) for before, during in pairs)


async def respond(arrival: Arrival) -> web.StreamResponse:
    """Accepts each job after LATENCY_S."""
    await asyncio.sleep(LATENCY_S)
    return await accept(arrival)


class Producer:
    """Inserts live jobs for entities that no replay touches, until it is stopped."""

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._stopped = asyncio.Event()
        #: When the job of each entity was committed, on the monotonic clock.
        self.committed_s: dict[str, float] = {}

    async def run(self) -> None:
        """Inserts jobs until `stop` is called."""
        async with connected(self._dsn) as connection:
            while not self._stopped.is_set():
                entity_key = f"live-{len(self.committed_s)}"
                await connection.execute(LIVE, [entity_key])
                self.committed_s[entity_key] = time.monotonic()
                await asyncio.sleep(1 / LIVE_PER_S)

    def stop(self) -> None:
        """Ends `run` after the current job."""
        self._stopped.set()


async def replay(dsn: str, during: Callable[[], Awaitable[object]] | None) -> Period:
    """Replays the history, with live jobs for the same entities. Returns when it began and ended.

    The transaction of some of these jobs is open when the replay begins, and is committed in the middle of it.
    """
    selection = Selection(destination="shop", topic="history")
    async with (
        await AsyncConnection.connect(dsn) as late,
        connected(dsn) as connection,
        Database(dsn, name="operator") as database,
    ):
        for number in range(0, ENTITIES, 2):
            await late.execute(LIVE, [f"entity-{number}"])
        replays = Replays(database, actor="test", configured=["shop"])
        plan = await replays.plan(selection)
        began_s = time.monotonic()
        await replays.start(plan, selection, rate_per_s=RATE_PER_S, why=None, with_later=True)
        await until(connection, "SELECT count(*) > %s FROM outbox.job WHERE redrive AND status = 'done'", JOBS // 4)
        await late.commit()
        for number in range(ENTITIES):
            await connection.execute(LIVE, [f"entity-{number}"])
        if during:
            await during()
        await until(connection, ENDED)
        await until(connection, ENTITIES_DONE)
        await connection.execute("UPDATE outbox.job SET redrive = false")
        return began_s, time.monotonic()


async def backfill(installation: Installation) -> int:
    """Backfill `archive` from `shop`, and return the number of copied jobs."""
    async with await AsyncConnection.connect(installation.dsn) as late:
        # A serializable transaction does not see the new destination, even for inserts made after it is registered.
        await late.set_isolation_level(IsolationLevel.SERIALIZABLE)
        await late.execute(LIVE, ["entity-0"])
        command = asyncio.create_task(
            installation.succeed("backfill", "archive", "--from", "shop", "--why", "test", "--json")
        )
        await asyncio.sleep(PERIOD_S)
        for number in range(1, ENTITIES, 2):
            await late.execute(LIVE, [f"entity-{number}"])
        await late.commit()
        return json.loads(await command)["copied"]


def configure(installation: Installation, receiver: Receiver, *names: str) -> None:
    installation.configure(
        {name: {"url": receiver.url(f"/{name}"), "topics": ["*"]} for name in names},
        replica={"lease_s": LEASE_S, "drain_s": 7.2, "termination_grace_s": 18},
        defaults={"deadline_s": DEADLINE_S, "connect_timeout_s": 1},
    )


@pytest.fixture(scope="module")
async def observed(sandbox, postgres, template, tmp_path_factory, length) -> Observations:
    async with (
        temporary_database(postgres, template, "replay") as dsn,
        connected(dsn) as connection,
        Receiver(respond) as receiver,
        Installation(sandbox, tmp_path_factory.mktemp("replay"), dsn, fresh=True) as installation,
    ):
        configure(installation, receiver, "shop")
        await installation.succeed("sync")
        doomed, _ = await installation.start_two()

        async def kill() -> None:
            doomed.signal(signal.SIGKILL)
            await installation.start("three")

        async with connection.transaction():
            ids = await column(connection, HISTORY, ENTITIES, JOBS)
            await move_jobs(connection, *reversed(ids[::3]))
        history = await column(connection, POSITIONS)
        assert len(history) == JOBS
        await until(connection, ALL_DONE)
        producer = Producer(dsn)
        producing = asyncio.create_task(producer.run())
        quiet, replays, rounds = [], [], length(3, 12)
        for number in range(1, rounds + 1):
            began_s = time.monotonic()
            await asyncio.sleep(PERIOD_S)
            quiet.append((began_s, time.monotonic()))
            replays.append(await replay(dsn, kill if number == rounds else None))
        configure(installation, receiver, "shop", "archive")
        backfilled = await backfill(installation)
        producer.stop()
        await producing
        await until(connection, ALL_DONE)
        orders = await rows(connection, ORDERS)
        committed = {name: await value(connection, JOBS_OF, name) for name in ("shop", "archive")}
    requests = {
        name: oracle.from_arrivals(each for each in receiver.completed if each.path == f"/{name}") for name in committed
    }
    return Observations(history, quiet, replays, producer.committed_s, backfilled, orders, committed, requests)


def test_replay_resends_every_job_in_order_with_no_live_job_in_between(observed):
    for requests in observed.of_each_replay():
        assert oracle.find_violations(as_ordered_requests(requests), observed.history) == []


def test_no_attempt_arrives_twice_during_a_replay(observed):
    for requests in observed.of_each_replay():
        assert duplicate_attempts(requests) == []


def test_live_jobs_arrive_in_order_during_replays(observed, report):
    assert oracle.find_violations(observed.requests["shop"], observed.committed["shop"]) == []
    report(
        f"{len(observed.replays)} replays of {JOBS} jobs; "
        f"live jobs had {observed.live_p99_ratio():.3f} times their usual p99"
    )


def test_a_backfill_gives_each_entity_the_same_events_in_the_same_order(observed, report):
    report(f"{observed.backfilled} jobs were backfilled")
    assert [entity_key for entity_key, shop, archive in observed.orders if shop != archive] == []
    assert {each.source.key for each in observed.requests["archive"]} == {
        key for _, shop, _ in observed.orders for key in shop
    }


def test_backfilled_destination_gets_each_job_once_and_in_order(observed):
    requests = observed.requests["archive"]
    assert not any(each.is_redrive for each in requests)
    assert oracle.find_violations(requests, observed.committed["archive"]) == []
    assert oracle.duplicates(requests) == []
