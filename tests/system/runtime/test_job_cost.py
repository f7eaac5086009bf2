"""The cost of an ordered, signed job in Python calls, SQL statements and connections. `pytest -s` prints them.

A replica running under cProfile delivers a backlog with one job per lane. Every call in its event loop is counted,
including built-in functions. Resuming a coroutine counts as another call.

Batch sizes would normally depend on the machine's load. To keep them constant, the receiver waits until all slots are
in use, and then responds to this "wave" of requests while the replica is paused by SIGSTOP. The replica prefetches jobs
in proportion to its measured throughput, and takes a longer code path for a slow receiver. The test therefore fixes the
throughput and disables the thresholds for slowness. Every wave then does the same work: it claims, sends and settles
one job per slot. Polls and heartbeats run on a timer and inflate more waves on a busy machine, so the result is the
10th percentile over all waves.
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
from tests.support.environment import new_sandbox
from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

WAVES = 20
# About 15% more than the measured number of calls per job.
MAX_CALLS = 285
# A replica claims again when half of its prefetched jobs have started, so this number causes one claim per wave.
_PREFETCH = 2 * SLOTS
# The contents of a sitecustomize.py. It avoids pstats, which keeps only one of several functions that share a file,
# line and name, and so would undercount. The report is delayed so that the replica first reads the results of the
# statements that have just committed.
_PROFILED = f"""
import asyncio, cProfile, itertools, json, math, signal
from relay.engine.deliver import recheck
from relay.engine.dispatch import queue
from relay.engine.flow import fair_slots
assert queue.DestinationQueue._rate_per_s and queue._FAST_PREFETCH_S
assert queue._STALE_S and recheck.VALID_S and fair_slots.SLOW_S
queue.DestinationQueue._rate_per_s = lambda *_: {_PREFETCH} / queue._PREFETCH_S
queue._FAST_PREFETCH_S = queue._PREFETCH_S
queue._STALE_S = recheck.VALID_S = fair_slots.SLOW_S = math.inf
profile, waves = cProfile.Profile(), itertools.count()
def report():
    profile.disable()
    calls = sum(entry.callcount for entry in profile.getstats())
    print(json.dumps(dict(event="profiled", wave=next(waves), calls=calls)), flush=True)
    profile.clear()
    profile.enable()
def report_soon(*_):
    loop = asyncio.get_running_loop()
    loop.call_soon_threadsafe(loop.call_later, 0.02, report)
signal.signal(signal.SIGUSR1, report_soon)
"""
_BACKLOG = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 'bench', 'bench', 'entity-' || n, to_json(repeat('x', 498)) FROM generate_series(1, %s) AS n
"""
_PROGRESS = b"""
SELECT count(*) FILTER (WHERE status = 'done'), count(*) FILTER (WHERE status = 'running') FROM outbox.job
"""
_SESSIONS = b"SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay %'"


@dataclass(frozen=True)
class Cost:
    """Python calls and SQL statements per job, and the replica's peak number of database connections."""

    calls: float
    statements: float
    connections: int


@pytest.fixture(scope="module")
def stage() -> Iterator[SideRunner]:
    """A PostgreSQL server that counts statements, with the backlog already inserted."""
    with new_sandbox() as sandbox, instrumented_postgres(sandbox, options=OPTIONS | {"fsync": "off"}) as postgres:
        stage = SideRunner(sandbox, postgres, ONE_JOB_PER_LANE)
        with stage.connect() as connection:
            # Insert extra jobs, so that no measured wave reaches the end of the backlog.
            connection.execute(_BACKLOG, [(WAVES + 5) * SLOTS])
            connection.execute("ANALYZE outbox.job")
        yield stage


@pytest.fixture(scope="module")
async def cost(stage: SideRunner, sandbox: Sandbox, tmp_path_factory: pytest.TempPathFactory) -> Cost:
    folder, permits = tmp_path_factory.mktemp("cost"), asyncio.Semaphore(0)

    async def held(_arrival: Arrival) -> web.StreamResponse:
        await permits.acquire()
        return web.Response(status=204)

    async def wave() -> None:
        """Responds to all requests in flight, and waits until the replica has settled and replaced their jobs."""
        arrived = len(receiver.arrivals)
        replica.signal(signal.SIGSTOP)
        for _ in range(SLOTS):
            permits.release()
        await receiver.wait_for(arrived)
        replica.signal(signal.SIGCONT)
        await refilled(arrived)

    async def refilled(done: int) -> None:
        await receiver.wait_arrived(done + SLOTS)
        await eventually(lambda: watcher.execute(_PROGRESS).fetchone() == (done, SLOTS + _PREFETCH), "a full queue")

    calls, statements, sessions = [], [], []
    (folder / "sitecustomize.py").write_text(_PROFILED)
    installation = Installation(sandbox, folder, stage.dsn)
    installation.environment["PYTHONPATH"] += f":{folder}"
    async with Receiver(held) as receiver:
        installation.configure({"bench": {"url": receiver.url(), "max_in_flight": SLOTS}}, retention={"sweep_s": 3600})
        try:
            with stage.connect() as watcher:
                replica = await installation.start()
                await refilled(0)
                for number in range(1 + WAVES):
                    before = stage.used(watcher)
                    await wave()
                    replica.signal(signal.SIGUSR1)
                    calls.append((await replica.event("profiled", wave=number))["calls"])
                    statements.append(stage.used(watcher).since(before).statements)
                    sessions.extend(watcher.execute(_SESSIONS).fetchone())
        finally:
            await installation.close()
    # Skip the first wave, because profiling starts only after it.
    found = Cost(*(statistics.quantiles(each[1:], n=10)[0] / SLOTS for each in (calls, statements)), max(sessions))
    print(found)  # noqa: T201
    return found


def test_python_calls_per_job_stay_within_the_limit(cost: Cost) -> None:
    assert MAX_CALLS / 2 < cost.calls <= MAX_CALLS


def test_statements_per_job_stay_within_the_baseline(cost: Cost) -> None:
    usual, times = BASELINE["statements_per_job"]
    assert 0 < cost.statements <= usual * times


def test_busy_replica_uses_at_most_its_pool_plus_one_listen_connection(cost: Cost) -> None:
    assert 0 < cost.connections <= DatabaseSection.model_fields["pool_size"].default + 1
