"""Scans that resume from a watermark (a saved index position) must find the same jobs as a full index scan."""

import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace

import psycopg
import pytest
from psycopg import sql

from relay.config.sections import RetentionSection
from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.engine.claim import loops as claim_loops
from relay.engine.claim.loops import WatermarkPoll
from relay.engine.leases import sweep
from relay.engine.leases.sweep import Sweeper
from relay.engine.vacuum import full_scan, positions, watermarks
from relay.maintenance import gauges
from relay.maintenance.gauges import Sampler
from relay.maintenance.watermark import WatermarkUpdater
from relay.model.watermarks import Watermark
from relay.operator.status.snapshot import Status, load_status
from relay.telemetry.counters import Counters
from tests.support.engine.jobs import LEASE_S, Jobs, claim, dead, done, retry, webhook
from tests.support.engine.standalone import StandaloneHost, SweepRecorder
from tests.support.engine.store import Store
from tests.support.queries import Connection, rows

AN_HOUR_AGO = sql.SQL("now() - interval '1 h'")
OPERATION = "INSERT INTO outbox.operation (actor, verb) VALUES ('test', 'redrive')"
REDRIVE = "status = 'pending', holds_lane = true, finished_at = NULL, locked_by = NULL"
Move = Callable[[], Awaitable[list[int] | None]]


@pytest.fixture(autouse=True)
def _no_margin_and_no_full_pass_hides_a_miss(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claim_loops, "_MARGIN_S", 0.0)
    monkeypatch.setattr(positions, "_MIN_FULL_SCAN_INTERVAL_S", math.inf)


@pytest.fixture
async def pool(open_database: Callable[..., Awaitable[Database]]) -> Database:
    """A replica's connection pool."""
    return await open_database()


@pytest.fixture
async def producer(database: str) -> AsyncIterator[Connection]:
    """A session under a different role from the replica's. Its transaction stays open until the test commits."""
    async with await psycopg.AsyncConnection.connect(database) as connection:
        yield connection


@pytest.fixture
def move(pool: Database) -> Move:
    """A function that advances a watermark, as the sampler does, and returns the ids of the unfinished jobs."""
    marker, last = WatermarkUpdater(), list[Watermark | None]([None])

    async def move_() -> list[int] | None:
        async with pool.transaction() as transaction:
            last[0], found = await marker.advance(transaction, last[0])
        return None if found is None else [job.id for job in found.jobs]

    return move_


@pytest.fixture
async def sampler(pool: Database, producer: Connection, monkeypatch: pytest.MonkeyPatch) -> Sampler:
    """A sampler that has stored a watermark, because `producer` holds a snapshot that blocks vacuum."""
    monkeypatch.setattr(gauges, "MIN_DEAD_TUPLES", 0)
    await producer.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    await producer.execute("SELECT 1")
    one = Sampler(
        pool, Counters([]), locked_by="first", clock=DatabaseClock(), every_s=lambda: 0.0, rng=random.Random(1)
    )
    monkeypatch.setattr("relay.rules.cooldown._FACTOR", 0)
    for _ in range(3):
        await one.step()
    assert one.watermark is not None
    return one


def sweeper_of(store: Store, pool: Database, sampler: Sampler) -> Sweeper:
    """Returns a sweeper for destination `a` that uses the sampler's watermark."""
    return Sweeper(
        store,
        {"a": webhook()},
        RetentionSection,
        engine=SweepRecorder(),
        host=StandaloneHost(pool, sampler),
        rng=random.Random(1),
    )


async def first_ids(marked_poll: WatermarkPoll) -> list[int]:
    """Polls, and returns the id of the first due job in each index range."""
    found, *_ = await marked_poll.first_due()
    return [each.before.id + 1 for each in found]


async def test_poller_finds_a_job_that_commits_late_with_a_run_at_before_its_watermark(
    pool: Database, producer: Connection, store: Store, jobs: Jobs
) -> None:
    marked_poll = WatermarkPoll(pool, ["a"])
    await first_ids(marked_poll)
    await producer.execute("SELECT 1")
    for _ in range(3):
        await jobs.add()
        await store.settle([done(job) for job in await claim(store)])
        assert await first_ids(marked_poll) == []
    # The job's `run_at` is the start of the producer's transaction, which had written nothing during the earlier polls.
    late = await Jobs(producer).add()
    await producer.commit()
    assert await first_ids(marked_poll) == [late]


async def test_watermark_poll_finds_a_retry_once_it_is_due(pool: Database, store: Store, jobs: Jobs) -> None:
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add()
    await store.settle([retry(job, 3600) for job in await claim(store)])
    found, next_due_s = await marked_poll.first_due()
    assert (found, 3000 < next_due_s <= 3600) == ([], True)
    await jobs.change(id_, "run_at = now()")
    assert await first_ids(marked_poll) == [id_]


async def test_watermark_poll_finds_old_jobs_after_their_destination_is_resumed(pool: Database, jobs: Jobs) -> None:
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add(created_at=AN_HOUR_AGO, run_at=AN_HOUR_AGO)
    await jobs.connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('a', now(), 'x')"
    )
    assert [await first_ids(marked_poll) for _ in range(3)] == [[], [], []]
    await jobs.connection.execute("UPDATE outbox.destination SET paused_at = NULL, paused_why = NULL")
    assert await first_ids(marked_poll) == [id_]


async def test_watermark_poll_finds_old_jobs_of_a_newly_added_destination(pool: Database, jobs: Jobs) -> None:
    served = ["a"]
    marked_poll, id_ = (
        WatermarkPoll(pool, served),
        await jobs.add(None, "b", created_at=AN_HOUR_AGO, run_at=AN_HOUR_AGO),
    )
    assert [await first_ids(marked_poll) for _ in range(2)] == [[], []]
    served.append("b")
    assert await first_ids(marked_poll) == [id_]


async def test_periodic_full_scan_finds_a_manually_redriven_job(
    pool: Database, store: Store, jobs: Jobs, move: Move, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(positions, "_MIN_FULL_SCAN_INTERVAL_S", 0.0)
    monkeypatch.setattr(positions, "_FULL_SCAN_INTERVAL_FACTOR", 0)
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add()
    await store.settle([done(job) for job in await claim(store)])
    assert (await first_ids(marked_poll), await move()) == ([], [])
    await jobs.change(id_, f"{REDRIVE}, run_at = now() - interval '1 h'")
    assert (await first_ids(marked_poll), await move()) == ([id_], [id_])


async def test_watermark_includes_a_job_with_a_lower_id_that_commits_late(
    producer: Connection, jobs: Jobs, move: Move
) -> None:
    await move()
    late, early = await Jobs(producer).add(), await jobs.add()
    assert [await move() for _ in range(2)] == [[early], [early]]
    await producer.commit()
    assert await move() == [late, early]


@pytest.mark.parametrize("cleanup", [None, "DELETE FROM outbox.operation", "TRUNCATE outbox.operation"])
async def test_operator_action_invalidates_all_watermarks(
    pool: Database, store: Store, jobs: Jobs, move: Move, cleanup: str | None
) -> None:
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add()
    await store.settle([done(job) for job in await claim(store)])
    assert (await first_ids(marked_poll), await move()) == ([], [])
    await jobs.change(id_, f"{REDRIVE}, run_at = now() - interval '1 h'")
    await jobs.connection.execute(OPERATION)
    if cleanup:
        await jobs.connection.execute(cleanup.encode())
    assert (await first_ids(marked_poll), await move()) == ([id_], [id_])


@pytest.mark.parametrize("entity_key", [None, "e"])
async def test_watermark_lists_unfinished_jobs_except_for_large_backlogs_and_endpoints(
    jobs, move, monkeypatch, entity_key
):
    monkeypatch.setattr(full_scan, "MAX_PER_DESTINATION", 3)
    sizes = {"a": 2, "b": 7, "c": 2, "d": 2, "f": 3, "g": 1}
    ids = {name: await jobs.add_many(size, entity_key, name) for name, size in sizes.items()}
    await jobs.connection.execute(
        "SET session_replication_role = replica; INSERT INTO outbox.job (destination, topic, payload)"
        " SELECT 'ep.' || n, 't', '{}' FROM generate_series(1, 9) n; RESET session_replication_role"
    )
    listed = [id_ for name in "acdg" for id_ in ids[name]]
    assert await move() == listed
    await jobs.add(entity_key, "b")
    new = await jobs.add(entity_key, "a")
    assert await move() == [*listed, new]


@pytest.mark.parametrize("most", [2, 100])
@pytest.mark.parametrize("was_running", [False, True])
async def test_full_scan_finds_jobs_that_start_or_fail_between_its_queries(
    pool, store, jobs, monkeypatch, most, was_running
):
    monkeypatch.setattr(full_scan, "MAX_PER_DESTINATION", most)
    id_ = await jobs.add()
    others = [await jobs.add(None, name) for name in "bcd"]
    running = list(await claim(store)) if was_running else []

    class Interleaved:
        """A transaction wrapper that alternately claims and fails the job after each statement."""

        async def fetch(self, *statement):
            found = await transaction.fetch(*statement)
            if running:
                await store.settle([retry(running.pop(), 0)])
            else:
                running.extend(await claim(store))
            return found

    async with pool.transaction() as transaction:
        assert await full_scan.full_scan(Interleaved()) == ([id_, *others], [])


async def test_watermark_over_its_size_limit_omits_the_largest_destination(jobs, move, monkeypatch):
    monkeypatch.setattr(watermarks, "MAX_UNFINISHED", 6)
    small = await jobs.add_many(2)
    assert await move() == small
    await jobs.add_many(4, None, "b")
    assert await move() == small


async def test_stored_partial_watermark_names_the_omitted_destination(sampler, jobs, monkeypatch):
    monkeypatch.setattr(watermarks, "MAX_UNFINISHED", 4)
    listed = await jobs.add()
    await jobs.add_many(4, None, "b")
    await sampler.step()
    [(stored,)] = await rows(jobs.connection, "SELECT mark FROM outbox.sample")
    watermark = watermarks.deserialize(stored)
    assert (watermark.ids, watermark.left_out) == ([listed], ["b"])


@pytest.mark.usefixtures("sampler")
@pytest.mark.parametrize(("statement", "fails_again"), [("unfinished_ids", False), ("status", True)])
async def test_sampler_updates_the_unremovable_row_count_even_if_a_later_query_fails(
    pool, jobs, monkeypatch, statement, fails_again
):
    await jobs.connection.execute(OPERATION)
    monkeypatch.setitem(SQL, statement, b"SELECT 1 / 0")
    monkeypatch.setitem(SQL, "vacuum", SQL["vacuum"].replace(b"pg_stat_get_dead_tuples('outbox.job'::regclass)", b"7"))
    new = Sampler(pool, Counters([]), locked_by="new", clock=DatabaseClock(), every_s=lambda: 0.0, rng=random.Random(1))
    with pytest.raises(psycopg.DataError):
        await new.step()
    assert new.unremovable_rows == 7
    if not fails_again:
        await new.step()
        assert new.watermark.ids is None


async def test_jobs_omitted_from_a_watermark_are_still_counted_reclaimed_and_repaired(
    sampler: Sampler, pool: Database, store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watermarks, "MAX_UNFINISHED", 2)
    monkeypatch.setattr(sweep, "_FULL_PASS_FACTOR", math.inf)
    stranded = await jobs.add("e", status="blocked")
    await jobs.add_many(3, None, "b")
    beyond = await jobs.add()
    await claim(store)
    await jobs.change(beyond, "locked_until = now() - interval '1 s'")
    await sampler.step()
    sweeper = sweeper_of(store, pool, sampler)
    await sweeper.reclaim()
    monkeypatch.setattr(sweep, "_RECLAIM_GRACE_S", 0.0)
    await sweeper.reclaim()
    await sweeper.repair_stranded()
    assert (sampler.watermark.left_out, await jobs.statuses(stranded)) == (["a", "b"], ["pending"])
    await jobs.connection.execute("DELETE FROM outbox.backlog")
    assert [(each.name, each.due) for each in (await load_status(pool, 1)).destinations] == [("a", 2), ("b", 3)]


async def test_sampler_drops_its_watermark_once_the_long_transaction_ends(
    sampler: Sampler, producer: Connection
) -> None:
    await producer.commit()
    # This can take several steps, because autovacuum may briefly hold a snapshot.
    while sampler.watermark is not None:
        await sampler.step()
    assert sampler.unremovable_rows == 0


def without_time_fields(found: Status) -> object:
    """Returns the destinations and lanes of a status, with their time-dependent fields normalized."""
    return (
        [
            replace(
                each, oldest_due_age_s=each.oldest_due_age_s and 1.0, done_per_s=0, outlook=None, last_delivery=None
            )
            for each in found.destinations
        ],
        [replace(each, age_s=0) for each in found.lanes],
    )


async def test_status_is_the_same_with_and_without_a_watermark(
    sampler: Sampler, pool: Database, store: Store, jobs: Jobs
) -> None:
    for lane in ("done", "retried", "dead", "running"):
        await jobs.add_many(3, lane)
    started = {job.entity_key: job for job in await claim(store)}
    await sampler.step()
    await store.settle([done(started["done"]), retry(started["retried"], 3600), dead(started["dead"], blocks=True)])
    await jobs.add_many(2, None, "b")
    await jobs.add(None, None)
    marked = await load_status(pool, 1)
    assert [(each.due, each.later, each.running, each.blocked) for each in marked.destinations] == [
        (1, 1, 1, 7),
        (2, 0, 0, 0),
    ]
    assert sorted(each.why for each in marked.lanes) == ["backoff", "dead", "due", "running"]
    await jobs.connection.execute("UPDATE outbox.sample SET mark = NULL")
    assert without_time_fields(marked) == without_time_fields(await load_status(pool, 1))


@pytest.mark.parametrize(
    ("mark_age_s", "of_the_new"), [(0, "running"), (LEASE_S, "pending")], ids=["younger than a lease", "older"]
)
async def test_sweep_checks_jobs_newer_than_the_watermark_only_if_their_lease_can_have_expired(
    sampler, pool, store, jobs, monkeypatch, mark_age_s, of_the_new
):
    monkeypatch.setattr(sweep, "_RECLAIM_GRACE_S", 0.0)
    old = await jobs.add()
    await sampler.step()
    sampler.watermark = replace(sampler.watermark, at_s=sampler.watermark.at_s - mark_age_s)
    new, live = await jobs.add_many(2)
    await claim(store)
    for id_ in (old, new):
        await jobs.change(id_, "locked_until = now() - interval '1 s'")
    sweeper = sweeper_of(store, pool, sampler)
    await sweeper.reclaim()
    assert await jobs.statuses(old, new, live) == ["pending", of_the_new, "running"]
    await sampler.step()
    await sweeper.reclaim()
    assert await jobs.statuses(new, live) == ["pending", "running"]


async def test_sweep_finds_a_stranded_lane_when_using_a_watermark(sampler, pool, store, jobs):
    await sampler.step()
    stranded = await jobs.add("e", status="blocked")
    assert await watermarks.list_unfinished_since(pool, sampler.watermark) is not None
    await sweeper_of(store, pool, sampler).repair_stranded()
    assert await jobs.statuses(stranded) == ["pending"]


async def test_watermark_from_before_a_server_restart_is_not_used(sampler, pool):
    assert await watermarks.list_unfinished_since(pool, replace(sampler.watermark, era="earlier")) is None
