"""The database load of a replica with default settings: with a backlog, with light traffic, and while idle."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator

import pytest

from benchmarks.compare.rest import measure_idle_cost
from benchmarks.compare.trickle import measure_trickle
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.running import RunningSide, running_side
from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.sides import ONE_JOB_PER_LANE, RELAY
from relay.local.sandbox import Sandbox
from tests.support.baseline import BASELINE
from tests.support.postgres import Postgres
from tests.support.scenario import Length


@pytest.fixture(scope="module")
def counting() -> Iterator[tuple[Sandbox, Postgres]]:
    """A PostgreSQL server with durable commits and statement statistics."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        yield sandbox, postgres


@pytest.fixture
async def relay(counting: tuple[Sandbox, Postgres]) -> AsyncIterator[RunningSide]:
    async with running_side(*counting, RELAY) as started:
        yield started


def test_per_job_cost_of_draining_a_backlog_stays_near_the_baseline(
    counting: tuple[Sandbox, Postgres], length: Length, report: Callable
) -> None:
    jobs = length(3_000, 20_000)
    with receiver(0) as url:
        unordered, ordered = (
            DrainRunner(*counting, url).deliveries(side, jobs, 500) for side in (RELAY, ONE_JOB_PER_LANE)
        )
    counts = {
        "wal_bytes.unordered": unordered.wal_bytes / jobs,
        "wal_bytes.ordered": ordered.wal_bytes / jobs,
        "buffers_per_job": unordered.buffers / jobs,
        "dead_tuples_per_job": unordered.dead_per_job,
        "statements_per_job": unordered.statements / jobs,
    }
    report(counts)
    assert (unordered.duplicates, ordered.duplicates) == (0, 0)
    assert [name for name, (usual, times) in BASELINE.items() if not 0 < counts[name] <= times * usual] == []


async def test_light_traffic_needs_at_most_4_statements_per_job(
    relay: RunningSide, length: Length, report: Callable
) -> None:
    each = await measure_trickle(relay, length(5, 20))
    report(each)
    # Typical values are 2.4 statements and 1.0 claims per job.
    assert each.statements <= 4
    assert each.claims <= 2.5


async def test_an_idle_replica_sends_at_most_70_statements_a_minute(relay: RunningSide, report: Callable) -> None:
    await measure_trickle(relay, 5)  # Warm up, to exclude startup statements.
    # The last jobs trigger up to two more samples of the gauges, at most 12 s apart. Those are not idle work.
    await asyncio.sleep(25)
    # Several loops run about once per minute with jitter, so a single minute can contain two runs or none.
    minute = await measure_idle_cost(relay, 120)
    report(minute)
    # Typically about 57. Each additional gauge sample adds 15 statements.
    assert 0 < minute.statements <= 70
