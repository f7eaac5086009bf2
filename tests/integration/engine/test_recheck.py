"""A job that has waited since its claim is sent only if its destination's settings are still current."""

import asyncio
import contextlib
import math
import random
import threading
from collections import Counter
from dataclasses import replace

import httpx
import pytest
from aiohttp import web

from relay.config.sections import ReplicaSection, RetentionSection
from relay.database.connection.pool import Database
from relay.engine import engine as engine_module
from relay.engine.claim.idle_flag import NotifyLocks
from relay.engine.configured_group import ConfiguredGroup
from relay.engine.deliver import attempt, recheck
from relay.engine.deliver.payload_loader import PayloadLoader
from relay.engine.dispatch import queue
from relay.engine.dispatch.dispatcher import Dispatcher
from relay.engine.dispatch.slots import SharedSlots
from relay.engine.flow.fair_slots import FairSlots
from relay.engine.payload_cache import PayloadCache
from relay.http.connections.dial import Dialer
from relay.http.sender import Sender
from relay.model.destination import HttpxAuth, OAuth2, RequestTemplate
from relay.model.loop import LoopName
from relay.model.served import ServedDestinations
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.requests.body_syntax import parse_body
from relay.telemetry.counters import Counters
from tests.support.engine.standalone import StandaloneHost
from tests.support.ports import free_port
from tests.support.queries import rows, until
from tests.support.receiver import Receiver
from tests.support.responders import ResponseBarrier
from tests.support.waiting import eventually

PAUSE = """
INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('a', now(), 'maintenance')
    ON CONFLICT (name) DO UPDATE SET paused_at = now(), paused_why = 'maintenance'
"""
RESUME = "UPDATE outbox.destination SET paused_at = NULL, paused_why = NULL"
ALL_DONE = "SELECT bool_and(status = 'done') FROM outbox.job"
NONE_RUNNING = "SELECT bool_and(status <> 'running') FROM outbox.job"
# Too large for a claim to return it.
LARGE = '{"kind": "large", "text": "' + "x" * 900_000 + '"}'


class Host(StandaloneHost):
    dead_tuples = 0.0

    def is_listening(self):
        return False

    def unremovable_rows(self):
        return self.dead_tuples


class CountingDatabase(Database):
    """Counts statements, and runs `before_recheck` first, which can delay or fail a recheck."""

    def __init__(self, dsn):
        super().__init__(dsn, name="test")
        self.statements = Counter()
        self.before_recheck = lambda: asyncio.sleep(0)

    async def transact(self, *statements):
        self.statements.update(name for name, _ in statements)
        if statements[0][0] == "recheck":
            await self.before_recheck()
        return await super().transact(*statements)


class Replica:
    """An engine for the destination `a`. Its checks expire immediately, as if every job had waited for a long time."""

    def __init__(self, database, sender, tasks, receiver):
        self.database, self.host, self.outcomes = database, Host(), []
        self._tasks = tasks
        self._destination = replace(receiver.destination(), name="a")
        self._served = ServedDestinations([self._destination])
        context = engine_module.EngineContext(
            replica_name="test",
            replica=ReplicaSection(lease_s=600),
            retention=RetentionSection,
            rng=random.Random(1),
            payloads=PayloadCache(2 << 20),
            traces=None,
            notify_locks=NotifyLocks(),
            on_outcome=self.outcomes.append,
        )
        self.engine = engine_module.Engine(
            context, database, self._served, self.host, database_name="", counters=Counters(["a"])
        )
        self.dispatcher = dispatcher = Dispatcher(
            self._served,
            task_group=tasks,
            wake=self.engine.wake,
            slots=SharedSlots(FairSlots(256)),
            rng=context.rng,
            new_queue=queue.DestinationQueue,
        )
        self.engine.groups.append(
            ConfiguredGroup(self.engine, dispatcher, dispatcher, send=sender.send, check_superseded=None)
        )

    def configure(self, **settings):
        self._destination = replace(self._destination, **settings)
        self._served.replace([self._destination])

    async def start(self, **settings):
        self.configure(**settings)
        await self.engine.clock.synchronize(self.database)
        self.engine.loops.start(self._tasks)

    @property
    def waiting(self):
        return len(self.dispatcher.queues["a"].waiting)

    @property
    def released(self):
        return [each for each in self.outcomes if each.status == "pending"]


@pytest.fixture
async def replica(pooled, receiver, monkeypatch):
    for name, value in {"VALID_S": 0.0, "_MIN_VALID_S": 0.0, "_MIN_INTERVAL_S": 0.0, "_PATIENCE_S": 60.0}.items():
        monkeypatch.setattr(recheck, name, value)
    # Prefetch four jobs per slot, and keep them however slow the machine is.
    monkeypatch.setattr(queue, "_MAX_PREFETCH_PER_SLOT", 4)
    monkeypatch.setattr(queue.DestinationQueue, "_rate_per_s", lambda *_: 1e6)
    monkeypatch.setattr(queue, "_STALE_S", math.inf)
    running = list[asyncio.Task]()

    class Tasks:
        def create_task(self, coroutine, **options):
            running.append(asyncio.create_task(coroutine, **options))
            return running[-1]

    async with CountingDatabase(pooled) as database, Sender() as sender:
        made = Replica(database, sender, Tasks(), receiver)
        yield made
        made.engine.loops.stop()
        made.dispatcher.stop("")
        await made.dispatcher.drain("", 0)
        made.dispatcher.close()
        await asyncio.wait(running)


class Wait:
    """Keeps an attempt waiting until `end` is set."""

    def __init__(self):
        self.began, self.end = threading.Event(), threading.Event()

    def before(self, function):
        async def delayed(*arguments):
            self.began.set()
            await eventually(self.end.is_set, "the end of the wait")
            return await function(*arguments)

        return delayed


class BlockingAuth(httpx.Auth):
    wait = Wait()

    def auth_flow(self, request):
        self.wait.began.set()
        self.wait.end.wait(60)
        yield request


async def issue_token(_arrival):
    return web.json_response({"access_token": "token-123456", "token_type": "Bearer", "expires_in": 3_600})


@pytest.fixture(params=["payload", "rendering", "token", "httpx thread", "connection"])
async def wait(request, replica, jobs, monkeypatch):
    """Starts the replica with one job, and returns once its attempt is waiting."""
    made, settings = Wait(), {}
    async with contextlib.AsyncExitStack() as stack:
        match request.param:
            case "payload":
                monkeypatch.setattr(PayloadLoader, "load", made.before(PayloadLoader.load))
            case "rendering":
                monkeypatch.setattr(attempt, "run_cooperatively", made.before(attempt.run_cooperatively))
                settings["requests"] = (RequestTemplate("*", body=parse_body({"event": "{$}"})),)
            case "token":
                identity = await stack.enter_async_context(Receiver(made.before(issue_token)))
                settings["auth"] = OAuth2(identity.url(), "client", "secret")
            case "httpx thread":
                monkeypatch.setattr(BlockingAuth, "wait", made)
                settings["auth"] = HttpxAuth(f"{__name__}:BlockingAuth")
            case "connection":
                monkeypatch.setattr(Dialer, "connect", made.before(Dialer.connect))
        await jobs.add(payload=LARGE if request.param == "payload" else "{}")
        await replica.start(**settings)
        await eventually(made.began.is_set, "the wait")
        yield made
        made.end.set()


@pytest.fixture
async def stalled(replica, jobs, receiver):
    """Starts the replica with one request in flight and four prefetched jobs. Calling the result ends the request."""
    receiver.responder = barrier = ResponseBarrier()
    for number in range(8):
        await jobs.add(f"entity-{number % 6}")
    await replica.start(max_in_flight=1)
    await receiver.wait_arrived(1)
    await eventually(lambda: replica.waiting == 4, "the prefetch")
    return barrier.release


async def test_pause_stops_a_request_that_is_waiting(wait, connection, receiver):
    await connection.execute(PAUSE)
    wait.end.set()

    await until(connection, NONE_RUNNING)
    assert receiver.arrivals == []
    assert await rows(connection, "SELECT status, attempts, claims FROM outbox.job") == [("pending", 0, 1)]


async def test_request_that_is_waiting_goes_to_the_reloaded_url(wait, replica, connection, receiver):
    replica.configure(url=receiver.url("/new"))
    wait.end.set()

    await until(connection, ALL_DONE)
    assert [(each.path, each.headers["Relay-Attempt"]) for each in receiver.arrivals] == [("/new", "1")]


async def test_request_that_has_waited_is_sent_if_nothing_changed(wait, replica, connection):
    wait.end.set()

    await until(connection, ALL_DONE)
    assert replica.released == []


async def test_prefetched_jobs_of_a_paused_destination_keep_their_attempts_and_place(
    stalled, replica, connection, receiver
):
    await connection.execute(PAUSE)
    stalled()
    await until(connection, NONE_RUNNING)
    assert len(receiver.arrivals) == 1

    await connection.execute(RESUME)
    replica.engine.wake("a")
    await until(connection, ALL_DONE)
    assert len(replica.released) == 4
    assert [each.sequence - receiver.arrivals[0].sequence for each in receiver.arrivals][:6] == [*range(6)]
    assert {each.headers["Relay-Attempt"] for each in receiver.arrivals} == {"1"}


async def test_released_job_gets_a_new_run_at_while_polls_skip_dead_tuples(stalled, replica, connection):
    replica.host.dead_tuples = 1e6
    await connection.execute(PAUSE)
    stalled()

    await until(connection, NONE_RUNNING)
    assert [each.keeps_run_at for each in replica.released] == [False] * 4


async def test_pause_stops_jobs_that_wait_for_a_rate_token(stalled, replica, connection, receiver):
    replica.configure(rate_per_s=20)
    await connection.execute(PAUSE)
    stalled()

    await until(connection, NONE_RUNNING)
    assert len(receiver.arrivals) == 1


async def test_pause_stops_a_chained_job(replica, jobs, connection, receiver, monkeypatch):
    monkeypatch.setattr(queue.DestinationQueue, "_rate_per_s", lambda *_: 0.0)
    receiver.responder = barrier = ResponseBarrier()
    await jobs.add_many(2, "order")
    await replica.start()
    await receiver.wait_arrived(1)
    replica.database.before_recheck = lambda: connection.execute(PAUSE)
    barrier.release()

    await eventually(lambda: replica.released, "the release")
    assert ([each.job.chained for each in replica.released], len(receiver.arrivals)) == ([1], 1)


async def test_unreachable_old_url_costs_a_paused_job_no_attempt(stalled, replica, connection):
    replica.configure(url=f"http://127.0.0.1:{free_port()}/")
    await connection.execute(PAUSE)
    stalled()

    await until(connection, NONE_RUNNING)
    assert await rows(connection, "SELECT * FROM outbox.attempt") == []


async def test_filter_that_was_removed_while_the_payload_loaded_discards_nothing(replica, jobs, receiver, monkeypatch):
    loading = Wait()
    monkeypatch.setattr(PayloadLoader, "load", loading.before(PayloadLoader.load))
    await jobs.add(payload=LARGE)
    await replica.start(filter=parse_filter({"path": "$.kind", "eq": "small"}))
    await eventually(loading.began.is_set, "the load")
    replica.configure(filter=None)
    loading.end.set()

    await eventually(lambda: replica.outcomes, "the outcome")
    assert replica.outcomes[0].status == "pending"
    await receiver.wait_for(1)


async def test_fresh_jobs_and_an_idle_replica_cause_no_recheck(replica, jobs, connection, monkeypatch):
    monkeypatch.setattr(recheck, "VALID_S", 600.0)
    await jobs.add_many(300, None)
    await jobs.add_many(20, "order")
    await replica.start()

    await until(connection, ALL_DONE)
    assert replica.database.statements["claim"] > 0
    assert replica.database.statements["recheck"] == 0
    assert replica.engine.loops[LoopName.RECHECK].planned_wait_s == math.inf


async def test_one_recheck_serves_all_waiting_jobs_of_a_destination(stalled, replica, connection, monkeypatch):
    monkeypatch.setattr(recheck, "VALID_S", 600.0)
    replica.database.statements.clear()
    stalled()

    await until(connection, ALL_DONE)
    assert (replica.database.statements["recheck"], replica.released) == (1, [])


async def test_database_that_is_always_slow_still_lets_jobs_start(replica, jobs, connection, monkeypatch):
    monkeypatch.setattr(recheck, "_PATIENCE_S", 0.01)
    replica.database.before_recheck = lambda: asyncio.sleep(0.1)
    await jobs.add()
    await replica.start()

    await until(connection, ALL_DONE)


async def test_failed_recheck_is_repeated_without_releasing_the_job(stalled, replica, connection):
    errors = [TimeoutError("the database did not respond")]

    async def fail_once():
        if errors:
            raise errors.pop()

    replica.database.before_recheck = fail_once
    stalled()

    await until(connection, ALL_DONE)
    assert (errors, replica.released) == ([], [])


async def test_jobs_give_up_their_slots_unsent_while_the_database_hangs(stalled, replica, receiver, monkeypatch):
    monkeypatch.setattr(recheck, "_PATIENCE_S", 0.01)
    recovered = asyncio.Event()
    replica.database.before_recheck = recovered.wait
    replica.engine.loops[LoopName.CLAIM].stop()
    stalled()

    try:
        await eventually(lambda: len(replica.released) >= 4, "the releases")
        assert len(receiver.arrivals) == 1
        assert not any(each.counts_as_attempt for each in replica.released)
    finally:
        recovered.set()
