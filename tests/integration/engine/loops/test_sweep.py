"""The sweeper reclaims jobs with expired leases, repairs blocked lanes, and logs both."""

import asyncio
import logging
import math
import random
import time
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from unittest.mock import AsyncMock

import psycopg
import pytest

from relay.config.sections import RetentionSection
from relay.engine.leases import sweep as sweep_module
from relay.engine.leases.sweep import Sweeper
from relay.engine.loops import Loop
from relay.engine.settle.settler import Settler
from relay.model.claim import ReclaimedJob, SettleResult
from relay.model.delivery import Job
from tests.support.engine.jobs import Jobs, claim, dead, done, settled_ids, webhook
from tests.support.engine.lane import EXPIRED
from tests.support.engine.standalone import StandaloneHost, SweepRecorder
from tests.support.engine.store import Store
from tests.support.log_records import relay_records
from tests.support.queries import Connection

ROW_LOCK = b"SELECT FROM outbox.job WHERE id = %s FOR UPDATE"
SWEEP_S = 10.0


class SweepLoop(SweepRecorder):
    """A sweeper that records its actions. Its destinations have `on_dead: skip` and allow one attempt."""

    def __init__(self, store: Store, *names: str, batch: int = 100) -> None:
        super().__init__()
        self.when_reclaimed: Callable[[], None] = lambda: None
        self.sweeper = Sweeper(
            store,
            {name: webhook(name, on_dead="skip", max_attempts=1) for name in names},
            lambda: RetentionSection(sweep_s=SWEEP_S, batch=batch),
            engine=self,
            host=StandaloneHost(),
            rng=random.Random(1),
        )

    def on_reclaimed(self, reclaimed: Sequence[ReclaimedJob]) -> None:
        super().on_reclaimed(reclaimed)
        if reclaimed:
            self.when_reclaimed()


@pytest.fixture(autouse=True)
def _log_everything(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)


@pytest.fixture
def no_grace_period(monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes the grace period, so that the first step that finds an expired lease reclaims the job."""
    monkeypatch.setattr(sweep_module, "_RECLAIM_GRACE_S", 0.0)


@pytest.fixture
def at_the_second_step(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shortens the grace period, so that the second step that finds an expired lease always reclaims the job."""
    monkeypatch.setattr(sweep_module, "_RECLAIM_GRACE_S", 1e-9)


@pytest.fixture
def jobs(connection: Connection) -> Jobs:
    """A helper for inserting and reading jobs."""
    return Jobs(connection)


def logged(caplog: pytest.LogCaptureFixture) -> list[tuple[str, int]]:
    """Returns the name and level of each logged event."""
    return [(record.getMessage(), record.levelno) for record in relay_records(caplog)]


@pytest.mark.usefixtures("no_grace_period")
async def test_reclaim_logs_a_warning_and_wakes_the_jobs_destination(
    store: Store, jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    [id_] = [job.id for job in await expired(store, jobs, "a")]
    sweep_loop = SweepLoop(store, "a", "b")
    assert 0.8 * SWEEP_S <= await sweep_loop.sweeper.reclaim() <= 1.2 * SWEEP_S
    assert (sweep_loop.reclaimed, sweep_loop.woken) == ([id_], ["a"])
    assert logged(caplog) == [("job_reclaimed", logging.WARNING)]


@pytest.mark.usefixtures("no_grace_period")
async def test_sweep_continues_without_a_pause_after_a_full_batch_of_expired_leases(
    store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sweep_module, "_MAX_EXPIRED_LEASES", 2)
    running = await expired(store, jobs, "a", lanes=3)
    sweep_loop = SweepLoop(store, "a")
    assert await sweep_loop.sweeper.reclaim() == 0.0
    assert await sweep_loop.sweeper.reclaim() > 0.0
    assert sorted(sweep_loop.reclaimed) == [job.id for job in running]


# The time limit proves that the reclaim does not wait for the next regular sweep, which runs after about 10 s.
@pytest.mark.parametrize("within_s", [math.inf, pytest.param(0.8 * SWEEP_S, marks=pytest.mark.timed)])
async def test_job_is_reclaimed_2_s_after_its_expired_lease_is_found(store: Store, jobs: Jobs, within_s: float) -> None:
    [job] = await expired(store, jobs, "a")
    sweep_loop = SweepLoop(store, "a")
    began_s = time.monotonic()
    assert await sweep_loop.sweeper.reclaim() <= 2.0
    assert sweep_loop.reclaimed == []
    loop = Loop("reclaim", sweep_loop.sweeper.reclaim, random.Random(1))
    sweep_loop.when_reclaimed = loop.stop
    await loop.run()
    assert sweep_loop.reclaimed == [job.id]
    assert 2.0 <= time.monotonic() - began_s < within_s


@pytest.mark.usefixtures("at_the_second_step")
async def test_reclaim_grace_period_does_not_start_while_the_jobs_row_is_locked(
    store: Store, jobs: Jobs, database: str
) -> None:
    [job] = await expired(store, jobs, "a")
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [job.id])
        await sweep_loop.sweeper.reclaim()
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == []
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == [job.id]


@pytest.mark.usefixtures("at_the_second_step")
async def test_lease_renewal_restarts_the_reclaim_grace_period(store: Store, jobs: Jobs) -> None:
    [job] = await expired(store, jobs, "a")
    sweep_loop = SweepLoop(store, "a")
    await sweep_loop.sweeper.reclaim()
    await store.renew([job.token])
    await sweep_loop.sweeper.reclaim()
    await jobs.change(job.id, EXPIRED)
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == []


@pytest.mark.usefixtures("at_the_second_step")
async def test_reclaim_grace_period_is_longer_after_a_database_outage(
    store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica that ran the job may still have its outcome and be waiting to retry the write."""
    [job] = await expired(store, jobs, "a")
    sweep_loop = SweepLoop(store, "a")
    monkeypatch.setattr(sweep_module, "_OUTAGE_GRACE_S", 3_600)
    with monkeypatch.context() as outage:
        outage.setattr(store, "expired_leases", AsyncMock(side_effect=psycopg.OperationalError))
        with pytest.raises(psycopg.OperationalError):
            await sweep_loop.sweeper.reclaim()
    await sweep_loop.sweeper.reclaim()
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == []
    monkeypatch.setattr(sweep_module, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + 3_600))
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == [job.id]


async def test_outcome_delayed_by_a_row_lock_is_written_before_the_job_is_reclaimed(
    store: Store, jobs: Jobs, database: str
) -> None:
    """The job was delivered, but its row stays locked until its lease has expired."""
    [job] = await expired(store, jobs, "a")
    written: asyncio.Queue[SettleResult] = asyncio.Queue()
    settler = Settler(store, on_settled=lambda _, settled, __: written.put_nowait(settled))
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [job.id])
        settler.put(done(job))
        retry_s = await settler.step()
        await sweep_loop.sweeper.reclaim()
    # This is the worst moment for a sweep: the row is unlocked, but the settler's retry is not due yet.
    assert retry_s > 0
    await sweep_loop.sweeper.reclaim()
    settling = asyncio.create_task(Loop("settle", settler.step, random.Random(1)).run())
    assert settled_ids(await written.get()) == {job.id}
    settling.cancel()
    assert (sweep_loop.reclaimed, await jobs.statuses(job.id)) == ([], ["done"])


@pytest.mark.usefixtures("no_grace_period")
async def test_one_sweep_step_reclaims_several_batches_of_jobs(
    store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sweep_module, "_RECLAIM_BATCH_SIZE", 2)
    ids = [job.id for job in await expired(store, jobs, "a", lanes=5)]
    sweep_loop = SweepLoop(store, "a")
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == ids


async def test_repairing_a_stranded_lane_logs_an_error_and_wakes_the_destination(
    store: Store, jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    await jobs.add_many(2, "e", status="blocked")
    sweep_loop = SweepLoop(store, "a")
    assert await sweep_loop.sweeper.repair_stranded() >= 0.8 * 6 * SWEEP_S
    assert await jobs.statuses() == ["pending", "blocked"]
    assert (logged(caplog), sweep_loop.woken, sweep_loop.sweeper.repaired_count) == (
        [("lane_healed", logging.ERROR)],
        ["a"],
        1,
    )
    await sweep_loop.sweeper.repair_stranded()
    assert len(relay_records(caplog)) == 1


async def test_lane_repair_runs_again_soon_after_unblocking_a_batch_of_lanes(
    store: Store, jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    await blocked_by_dead(store, jobs, 3)
    sweep_loop = SweepLoop(store, "a", batch=2)
    pauses_s = [await sweep_loop.sweeper.repair_stranded() for _ in range(3)]
    assert [pause_s < 2.0 for pause_s in pauses_s] == [True, True, False]
    assert logged(caplog) == [("standing_lanes_released", logging.INFO)] * 2


async def test_locked_dead_job_does_not_prevent_unblocking_other_lanes(store: Store, jobs: Jobs, database: str) -> None:
    locked, *_ = await blocked_by_dead(store, jobs, 3)
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [locked])
        await sweep_loop.sweeper.repair_stranded()
        assert await jobs.statuses() == ["dead", "blocked", *["dead", "pending"] * 2]
    await sweep_loop.sweeper.repair_stranded()
    assert await jobs.statuses() == ["dead", "pending"] * 3


async def test_locked_lane_holder_does_not_prevent_unblocking_other_lanes(
    store: Store, jobs: Jobs, database: str
) -> None:
    late = await jobs.skip_id()
    locked, *_ = await blocked_by_dead(store, jobs, 5)
    await jobs.add("e0", id=late)
    await jobs.add_many(2, "stranded", status="blocked")
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [late])
        await sweep_loop.sweeper.repair_stranded()
        assert await jobs.statuses() == ["pending", "dead", "blocked", *["dead", "pending"] * 4, "pending", "blocked"]
    assert sweep_loop.woken == ["a"]
    await sweep_loop.sweeper.repair_stranded()
    assert (await jobs.row(locked))["holds_lane"] is False


async def test_locked_stranded_job_does_not_prevent_repairing_other_lanes(
    store: Store, jobs: Jobs, database: str
) -> None:
    locked, *_ = [(await jobs.add_many(2, f"e{lane}", status="blocked"))[0] for lane in range(5)]
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [locked])
        await sweep_loop.sweeper.repair_stranded()
        assert await jobs.statuses() == ["blocked", "blocked", *["pending", "blocked"] * 4]
    assert sweep_loop.sweeper.repaired_count == 4


@pytest.mark.usefixtures("no_grace_period")
async def test_locked_successor_job_does_not_delay_reclaims_in_other_lanes(
    store: Store, jobs: Jobs, database: str
) -> None:
    running = await expired(store, jobs, "a", lanes=5)
    locked = await jobs.add(running[0].entity_key, status="blocked")
    [elsewhere] = await expired(store, jobs, "b")
    # The attempts exceed `max_attempts`, so the reclaim makes the jobs dead and advances their lanes.
    await jobs.connection.execute("UPDATE outbox.job SET attempts = 2, claims = 2 WHERE status = 'running'")
    sweep_loop = SweepLoop(store, "a", "b")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [locked])
        await sweep_loop.sweeper.reclaim()
        assert sorted(sweep_loop.reclaimed) == [job.id for job in (*running[1:], elsewhere)]
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed[-1] == running[0].id
    assert await jobs.statuses(running[0].id, locked) == ["dead", "pending"]


async def expired(store: Store, jobs: Jobs, destination: str, *, lanes: int = 1) -> list[Job]:
    """Creates one running job with an expired lease in each of `lanes` lanes, and returns the jobs."""
    for lane in range(lanes):
        await jobs.add(f"e{lane}", destination)
    running = await claim(store, destination)
    for job in running:
        await jobs.change(job.id, EXPIRED)
    return running


async def blocked_by_dead(store: Store, jobs: Jobs, lanes: int) -> list[int]:
    """Creates lanes in which a dead job blocks a second job. Returns the ids of the dead jobs."""
    for lane in range(lanes):
        await jobs.add_many(2, f"e{lane}")
    first = await claim(store)
    await store.settle([dead(job, blocks=True) for job in first])
    return [job.id for job in first]
