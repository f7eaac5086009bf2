"""What an ordered, signed job costs a replica: Python calls, statements and connections. `pytest -s` prints them.

A replica under cProfile delivers a backlog with one job in each lane. Every call of its event loop counts, built-in
ones too, and a coroutine that continues after a wait counts as called again.

The size of batches would depend on the machine's load. So the receiver waits until all slots are in use, and answers
this wave of requests while the replica is stopped. Each wave is counted by itself. Polls and beats follow the clock,
and add to more waves on a busy machine, so a figure is the first quartile of the waves.
"""

import asyncio
import signal
import statistics
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from aiohttp import web

from benchmarks.kit.side_runner import OPTIONS, SideRunner, instrumented_postgres
from benchmarks.kit.sides import ONE_JOB_PER_LANE, SLOTS
from relay.config.sections import DatabaseSection
from relay.local.sandbox import Sandbox
from tests.support.baseline import BASELINE
from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver

pytestmark = pytest.mark.slow

WAVES = 20
# About a seventh more than a job takes.
MOST_CALLS = 285
# For a sitecustomize.py. pstats would lose calls: of functions with the same file, line and name, it keeps one.
_PROFILED = """
import cProfile, itertools, signal
profile, waves = cProfile.Profile(), itertools.count()
def report(*_):
    profile.disable()
    calls = sum(entry.callcount for entry in profile.getstats())
    print('{"event": "profiled", "wave": %d, "calls": %d}' % (next(waves), calls), flush=True)
    profile.clear()
    profile.enable()
signal.signal(signal.SIGUSR1, report)
"""
_BACKLOG = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 'bench', 'bench', 'entity-' || n, to_json(repeat('x', 498)) FROM generate_series(1, %s) AS n
"""
_SESSIONS = b"SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay %'"


@dataclass(frozen=True)
class Cost:
    """Calls and statements for each job, and the most connections that the replica had to the database."""

    calls: float
    statements: float
    connections: int


@pytest.fixture(scope="module")
def stage() -> Iterator[SideRunner]:
    """The backlog, on a server that counts statements."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox, options=OPTIONS | {"fsync": "off"}) as postgres:
        stage = SideRunner(sandbox, postgres, ONE_JOB_PER_LANE)
        with stage.connect() as connection:
            # Some jobs remain, so that no wave sees the end of the backlog.
            connection.execute(_BACKLOG, [(WAVES + 5) * SLOTS])
            connection.execute("ANALYZE outbox.job")
        yield stage


@pytest.fixture(scope="module")
async def cost(stage: SideRunner, sandbox: Sandbox, tmp_path_factory: pytest.TempPathFactory) -> Cost:
    folder, answers = tmp_path_factory.mktemp("cost"), asyncio.Semaphore(0)

    async def held(_arrival: Arrival) -> web.StreamResponse:
        await answers.acquire()
        return web.Response(status=204)

    async def wave() -> None:
        """Answers the open requests, and waits for the next ones."""
        arrived = len(receiver.arrivals)
        replica.signal(signal.SIGSTOP)
        for _ in range(SLOTS):
            answers.release()
        await receiver.wait_for(arrived)
        replica.signal(signal.SIGCONT)
        await receiver.wait_arrived(arrived + SLOTS)

    calls, statements, sessions = [], [], []
    (folder / "sitecustomize.py").write_text(_PROFILED)
    installation = Installation(sandbox, folder, stage.dsn)
    installation.environment["PYTHONPATH"] += f":{folder}"
    async with Receiver(held) as receiver:
        installation.configure({"bench": {"url": receiver.url(), "max_in_flight": SLOTS}}, retention={"sweep_s": 3600})
        try:
            with stage.connect() as watcher:
                replica = await installation.start()
                await receiver.wait_arrived(SLOTS)
                for number in range(1 + WAVES):
                    before = stage.used(watcher)
                    await wave()
                    replica.signal(signal.SIGUSR1)
                    calls.append((await replica.event("profiled", wave=number))["calls"])
                    statements.append(stage.used(watcher).since(before).statements)
                    sessions.extend(watcher.execute(_SESSIONS).fetchone())
        finally:
            await installation.close()
    # The profile begins after the first wave.
    found = Cost(*(statistics.quantiles(each[1:])[0] / SLOTS for each in (calls, statements)), max(sessions))
    print(found)  # noqa: T201
    return found


def test_a_job_takes_few_python_calls(cost: Cost) -> None:
    assert MOST_CALLS / 2 < cost.calls <= MOST_CALLS


def test_many_jobs_share_a_statement(cost: Cost) -> None:
    usual, times = BASELINE["statements_per_job"]
    assert 0 < cost.statements <= usual * times


def test_a_busy_replica_has_only_the_connections_of_its_pool_and_its_listener(cost: Cost) -> None:
    assert 0 < cost.connections <= DatabaseSection.model_fields["pool_size"].default + 1
