"""WAL bytes and buffer accesses for inserting, delivering and deleting a job. `pytest -s` prints the results.

PostgreSQL counts WAL per server, so these tests use a dedicated server without vacuum or checkpoints. They claim and
settle full batches directly, so that the batch size does not depend on the machine's load.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import psycopg
import pytest

from benchmarks.kit.jobs import DESTINATION, PAYLOAD
from benchmarks.kit.side_runner import OPTIONS, SideRunner, instrumented_postgres
from benchmarks.kit.sides import ONE_JOB_PER_LANE, RELAY, SLOTS, Side
from benchmarks.ours import INSERT_BY_TOPIC
from relay.database.connection.pool import Database
from relay.maintenance.deletion import prune_jobs
from relay.model.claim import ClaimRange
from tests.support.baseline import BASELINE
from tests.support.engine.jobs import LEASE_S, done
from tests.support.engine.store import Store
from tests.support.environment import new_sandbox

pytestmark = pytest.mark.slow

JOBS = 16 * SLOTS
SIDES = {"unordered": RELAY, "ordered": ONE_JOB_PER_LANE}
# Measured costs per job. A test fails if a cost exceeds the measured value times `TOLERANCE_FACTOR`.
INSERT_WAL_BYTES = {"unordered": 885, "ordered": 1_090}
LIFE_WAL_BYTES = {"unordered": 1_600, "ordered": 1_980}
INSERT_BUFFERS = {"unordered": 14.2, "ordered": 20.2}
LIFE_BUFFERS = {"unordered": 38.7, "ordered": 58.6}
TOLERANCE_FACTOR = 1.1


@dataclass(frozen=True)
class Cost:
    """The per-job cost of one step in a job's lifecycle."""

    wal_bytes: float
    buffers: float


LifecycleCosts = dict[str, Cost]


async def measure_lifecycle(stage: SideRunner, *, keep_done: bool = True) -> LifecycleCosts:
    """Inserts jobs by topic, one per transaction, then delivers and deletes them. Returns each step's cost."""
    life: LifecycleCosts = {}
    # `stage` counts only the statements of the role in its DSN, so the watcher's statements are excluded.
    with stage.connect() as watcher, psycopg.connect(stage.dsn, autocommit=True) as producer:
        watcher.execute("INSERT INTO outbox.destination (name, topics) VALUES (%s, '{bench}')", [DESTINATION])

        @contextmanager
        def step(name: str) -> Iterator[None]:
            before = stage.used(watcher)
            yield
            used = stage.used(watcher).since(before)
            life[name] = Cost(used.wal_bytes / JOBS, used.buffers / JOBS)

        with step("insert"):
            for number in range(JOBS):
                producer.execute(INSERT_BY_TOPIC, (PAYLOAD, stage.key(number)))
        watcher.execute("ANALYZE outbox.job")
        async with Database(stage.dsn, name="life", pool_size=1) as database:
            store = Store(database, locked_by="life", lease_s=LEASE_S, keep_done=keep_done)
            ranges = [ClaimRange(DESTINATION, priority, SLOTS, SLOTS) for priority in range(4)]
            with step("delivery"):
                for _ in range(JOBS // SLOTS):
                    jobs = (await store.claim(ranges)).jobs
                    assert len(jobs) == SLOTS
                    await store.settle([done(job) for job in jobs])
            with step("deletion"):
                assert (await prune_jobs(database, 0.0, limit=JOBS)).rows == JOBS * keep_done
    life["whole"] = Cost(sum(each.wal_bytes for each in life.values()), sum(each.buffers for each in life.values()))
    print(stage.side.name, life)  # noqa: T201
    return life


@pytest.fixture(scope="module")
def new_stage() -> Iterator[Callable[[Side], SideRunner]]:
    options = OPTIONS | {"fsync": "off", "autovacuum": "off", "full_page_writes": "off"}
    with new_sandbox() as sandbox, instrumented_postgres(sandbox, options=options) as postgres:
        yield lambda side: SideRunner(sandbox, postgres, side)


@pytest.fixture(scope="module")
async def lifecycle_costs(new_stage: Callable[[Side], SideRunner]) -> dict[str, LifecycleCosts]:
    return {kind: await measure_lifecycle(new_stage(side)) for kind, side in SIDES.items()}


@pytest.mark.parametrize("kind", SIDES)
def test_insert_stays_within_its_wal_budget(lifecycle_costs: dict[str, LifecycleCosts], kind: str) -> None:
    assert len(PAYLOAD) < lifecycle_costs[kind]["insert"].wal_bytes <= TOLERANCE_FACTOR * INSERT_WAL_BYTES[kind]


@pytest.mark.parametrize("kind", SIDES)
def test_insert_stays_within_its_buffer_budget(lifecycle_costs: dict[str, LifecycleCosts], kind: str) -> None:
    assert 0 < lifecycle_costs[kind]["insert"].buffers <= TOLERANCE_FACTOR * INSERT_BUFFERS[kind]


@pytest.mark.parametrize("kind", SIDES)
def test_delivery_stays_within_its_wal_budget(lifecycle_costs: dict[str, LifecycleCosts], kind: str) -> None:
    usual, times = BASELINE[f"wal_bytes.{kind}"]
    assert 0 < lifecycle_costs[kind]["delivery"].wal_bytes <= times * usual


@pytest.mark.parametrize("kind", SIDES)
def test_whole_job_lifecycle_stays_within_its_wal_budget(lifecycle_costs: dict[str, LifecycleCosts], kind: str) -> None:
    assert lifecycle_costs[kind]["whole"].wal_bytes <= TOLERANCE_FACTOR * LIFE_WAL_BYTES[kind]


@pytest.mark.parametrize("kind", SIDES)
def test_whole_job_lifecycle_stays_within_its_buffer_budget(
    lifecycle_costs: dict[str, LifecycleCosts], kind: str
) -> None:
    assert lifecycle_costs[kind]["whole"].buffers <= TOLERANCE_FACTOR * LIFE_BUFFERS[kind]


async def test_deleting_jobs_on_delivery_writes_less_wal_than_pruning_later(
    lifecycle_costs: dict[str, LifecycleCosts], new_stage: Callable[[Side], SideRunner]
) -> None:
    deleting = await measure_lifecycle(new_stage(RELAY), keep_done=False)
    assert deleting["whole"].wal_bytes < lifecycle_costs["unordered"]["whole"].wal_bytes
