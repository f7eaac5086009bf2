"""Any replica reclaims expired leases and unblocks lanes, and logs it."""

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
    """A sweeper for destinations that skip dead jobs and allow one attempt, and what it has done."""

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
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first step that finds an expired lease reclaims its job."""
    monkeypatch.setattr(sweep_module, "_RECLAIM_GRACE_S", 0.0)


@pytest.fixture
def at_the_second_step(monkeypatch: pytest.MonkeyPatch) -> None:
    """The second step that finds an expired lease reclaims its job, however soon it follows."""
    monkeypatch.setattr(sweep_module, "_RECLAIM_GRACE_S", 1e-9)


@pytest.fixture
def jobs(connection: Connection) -> Jobs:
    """Inserts jobs and reads them."""
    return Jobs(connection)


def logged(caplog: pytest.LogCaptureFixture) -> list[tuple[str, int]]:
    """The logged events, each with its level."""
    return [(record.getMessage(), record.levelno) for record in relay_records(caplog)]


@pytest.mark.usefixtures("at_once")
async def test_a_reclaimed_job_is_logged_and_claimed_at_once(
    store: Store, jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    [id_] = [job.id for job in await expired(store, jobs, "a")]
    sweep_loop = SweepLoop(store, "a", "b")
    assert 0.8 * SWEEP_S <= await sweep_loop.sweeper.reclaim() <= 1.2 * SWEEP_S
    assert (sweep_loop.reclaimed, sweep_loop.woken) == ([id_], ["a"])
    assert logged(caplog) == [("job_reclaimed", logging.WARNING)]


@pytest.mark.usefixtures("at_once")
async def test_a_full_batch_of_expired_leases_is_followed_by_the_next_without_a_pause(
    store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sweep_module, "_MAX_EXPIRED_LEASES", 2)
    running = await expired(store, jobs, "a", lanes=3)
    sweep_loop = SweepLoop(store, "a")
    assert await sweep_loop.sweeper.reclaim() == 0.0
    assert await sweep_loop.sweeper.reclaim() > 0.0
    assert sorted(sweep_loop.reclaimed) == [job.id for job in running]


# The limit is earlier than the next regular sweep, after 10 s.
@pytest.mark.parametrize("within_s", [math.inf, pytest.param(0.8 * SWEEP_S, marks=pytest.mark.timed)])
async def test_a_job_is_reclaimed_2_s_after_its_expired_lease_is_found(
    store: Store, jobs: Jobs, within_s: float
) -> None:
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
async def test_an_expired_lease_does_not_count_while_its_row_is_locked(store: Store, jobs: Jobs, database: str) -> None:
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
async def test_a_renewal_restarts_the_wait_for_a_reclaim(store: Store, jobs: Jobs) -> None:
    [job] = await expired(store, jobs, "a")
    sweep_loop = SweepLoop(store, "a")
    await sweep_loop.sweeper.reclaim()
    await store.renew([job.token])
    await sweep_loop.sweeper.reclaim()
    await jobs.change(job.id, EXPIRED)
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == []


@pytest.mark.usefixtures("at_the_second_step")
async def test_after_an_outage_a_reclaim_waits_longer(
    store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The job's replica may have the outcome, and be waiting for its next try to write it."""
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


async def test_an_outcome_delayed_by_a_lock_precedes_the_reclaim(store: Store, jobs: Jobs, database: str) -> None:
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
    # The worst moment for a sweep: the row is unlocked, but the settler's next try is not due yet.
    assert retry_s > 0
    await sweep_loop.sweeper.reclaim()
    settling = asyncio.create_task(Loop("settle", settler.step, random.Random(1)).run())
    assert settled_ids(await written.get()) == {job.id}
    settling.cancel()
    assert (sweep_loop.reclaimed, await jobs.statuses(job.id)) == ([], ["done"])


@pytest.mark.usefixtures("at_once")
async def test_one_step_reclaims_many_jobs(store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sweep_module, "_RECLAIM_BATCH_SIZE", 2)
    ids = [job.id for job in await expired(store, jobs, "a", lanes=5)]
    sweep_loop = SweepLoop(store, "a")
    await sweep_loop.sweeper.reclaim()
    assert sweep_loop.reclaimed == ids


async def test_a_stranded_lane_is_logged_as_error_and_claimed_at_once(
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


async def test_another_batch_of_blocked_lanes_follows_soon(
    store: Store, jobs: Jobs, caplog: pytest.LogCaptureFixture
) -> None:
    await blocked_by_dead(store, jobs, 3)
    sweep_loop = SweepLoop(store, "a", batch=2)
    pauses_s = [await sweep_loop.sweeper.repair_stranded() for _ in range(3)]
    assert [pause_s < 2.0 for pause_s in pauses_s] == [True, True, False]
    assert logged(caplog) == [("standing_lanes_released", logging.INFO)] * 2


async def test_a_locked_dead_job_keeps_no_other_lane_blocked(store: Store, jobs: Jobs, database: str) -> None:
    locked, *_ = await blocked_by_dead(store, jobs, 3)
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [locked])
        await sweep_loop.sweeper.repair_stranded()
        assert await jobs.statuses() == ["dead", "blocked", *["dead", "pending"] * 2]
    await sweep_loop.sweeper.repair_stranded()
    assert await jobs.statuses() == ["dead", "pending"] * 3


async def test_a_locked_holder_keeps_no_other_lane_blocked(store: Store, jobs: Jobs, database: str) -> None:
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


async def test_a_locked_stranded_job_keeps_no_other_lane_stranded(store: Store, jobs: Jobs, database: str) -> None:
    locked, *_ = [(await jobs.add_many(2, f"e{lane}", status="blocked"))[0] for lane in range(5)]
    sweep_loop = SweepLoop(store, "a")
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute(ROW_LOCK, [locked])
        await sweep_loop.sweeper.repair_stranded()
        assert await jobs.statuses() == ["blocked", "blocked", *["pending", "blocked"] * 4]
    assert sweep_loop.sweeper.repaired_count == 4


@pytest.mark.usefixtures("at_once")
async def test_a_locked_next_job_delays_no_other_reclaim(store: Store, jobs: Jobs, database: str) -> None:
    running = await expired(store, jobs, "a", lanes=5)
    locked = await jobs.add(running[0].entity_key, status="blocked")
    [elsewhere] = await expired(store, jobs, "b")
    # More than `max_attempts`: the jobs become dead, and their lanes advance.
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
    """One running job in each of this many lanes, all with expired leases."""
    for lane in range(lanes):
        await jobs.add(f"e{lane}", destination)
    running = await claim(store, destination)
    for job in running:
        await jobs.change(job.id, EXPIRED)
    return running


async def blocked_by_dead(store: Store, jobs: Jobs, lanes: int) -> list[int]:
    """Adds lanes of two jobs, blocked by the first one, which is dead. Returns the ids of the dead jobs."""
    for lane in range(lanes):
        await jobs.add_many(2, f"e{lane}")
    first = await claim(store)
    await store.settle([dead(job, blocks=True) for job in first])
    return [job.id for job in first]
