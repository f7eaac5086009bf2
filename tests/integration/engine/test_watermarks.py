"""Readers that continue from a mark find what appears behind it, and report what the indexes would."""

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
from relay.engine.claim import loops as fronts_module
from relay.engine.claim.loops import WatermarkPoll
from relay.engine.leases import sweep
from relay.engine.leases.sweep import Sweeper
from relay.engine.vacuum import full_scan, watermarks
from relay.engine.vacuum import positions as rules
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
    monkeypatch.setattr(fronts_module, "_MARGIN_S", 0.0)
    monkeypatch.setattr(rules, "_MIN_FULL_SCAN_INTERVAL_S", math.inf)


@pytest.fixture
async def pool(open_database: Callable[..., Awaitable[Database]]) -> Database:
    """The connections of a replica."""
    return await open_database()


@pytest.fixture
async def producer(database: str) -> AsyncIterator[Connection]:
    """A session of another user than the replica's, whose transaction stays open until the test commits."""
    async with await psycopg.AsyncConnection.connect(database) as connection:
        yield connection


@pytest.fixture
def move(pool: Database) -> Move:
    """Moves one mark, as each sample does. Returns the ids of the unfinished jobs."""
    marker, last = WatermarkUpdater(), list[Watermark | None]([None])

    async def move_() -> list[int] | None:
        async with pool.transaction() as transaction:
            last[0], found = await marker.advance(transaction, last[0])
        return None if found is None else [job.id for job in found.jobs]

    return move_


@pytest.fixture
async def sampler(pool: Database, producer: Connection, monkeypatch: pytest.MonkeyPatch) -> Sampler:
    """A sampler that has left a mark, since `producer` holds a snapshot."""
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
    """Returns a sweeper for `a`, which uses the sampler's mark."""
    return Sweeper(
        store,
        {"a": webhook()},
        RetentionSection,
        engine=SweepRecorder(),
        host=StandaloneHost(pool, sampler),
        rng=random.Random(1),
    )


async def first_ids(marked_poll: WatermarkPoll) -> list[int]:
    """Polls, and returns the id of each range's first due job."""
    found, *_ = await marked_poll.first_due()
    return [each.before.id + 1 for each in found]


async def test_the_poller_finds_a_job_that_commits_behind_its_mark(
    pool: Database, producer: Connection, store: Store, jobs: Jobs
) -> None:
    marked_poll = WatermarkPoll(pool, ["a"])
    await first_ids(marked_poll)
    await producer.execute("SELECT 1")
    for _ in range(3):
        await jobs.add()
        await store.settle([done(job) for job in await claim(store)])
        assert await first_ids(marked_poll) == []
    # Its `run_at` is the start of the transaction, which had not written anything at any poll.
    late = await Jobs(producer).add()
    await producer.commit()
    assert await first_ids(marked_poll) == [late]


async def test_the_poller_finds_a_retry_when_it_is_due(pool: Database, store: Store, jobs: Jobs) -> None:
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add()
    await store.settle([retry(job, 3600) for job in await claim(store)])
    found, next_due_s, _ = await marked_poll.first_due()
    assert (found, 3000 < next_due_s <= 3600) == ([], True)
    await jobs.change(id_, "run_at = now()")
    assert await first_ids(marked_poll) == [id_]


async def test_the_poller_keeps_the_old_jobs_of_a_paused_destination(pool: Database, jobs: Jobs) -> None:
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add(created_at=AN_HOUR_AGO, run_at=AN_HOUR_AGO)
    await jobs.connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('a', now(), 'x')"
    )
    assert [await first_ids(marked_poll) for _ in range(3)] == [[], [], []]
    await jobs.connection.execute("UPDATE outbox.destination SET paused_at = NULL, paused_why = NULL")
    assert await first_ids(marked_poll) == [id_]


async def test_the_poller_finds_the_old_jobs_of_a_new_destination(pool: Database, jobs: Jobs) -> None:
    served = ["a"]
    marked_poll, id_ = (
        WatermarkPoll(pool, served),
        await jobs.add(None, "b", created_at=AN_HOUR_AGO, run_at=AN_HOUR_AGO),
    )
    assert [await first_ids(marked_poll) for _ in range(2)] == [[], []]
    served.append("b")
    assert await first_ids(marked_poll) == [id_]


async def test_a_full_pass_finds_a_job_that_was_changed_by_hand(
    pool: Database, store: Store, jobs: Jobs, move: Move, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rules, "_MIN_FULL_SCAN_INTERVAL_S", 0.0)
    monkeypatch.setattr(rules, "_FULL_SCAN_INTERVAL_FACTOR", 0)
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add()
    await store.settle([done(job) for job in await claim(store)])
    assert (await first_ids(marked_poll), await move()) == ([], [])
    await jobs.change(id_, f"{REDRIVE}, run_at = now() - interval '1 h'")
    assert (await first_ids(marked_poll), await move()) == ([id_], [id_])


async def test_the_mark_finds_a_lower_id_that_commits_late(producer: Connection, jobs: Jobs, move: Move) -> None:
    await move()
    late, early = await Jobs(producer).add(), await jobs.add()
    assert [await move() for _ in range(2)] == [[early], [early]]
    await producer.commit()
    assert await move() == [late, early]


async def test_an_operation_ends_every_mark(pool: Database, store: Store, jobs: Jobs, move: Move) -> None:
    marked_poll, id_ = WatermarkPoll(pool, ["a"]), await jobs.add()
    await store.settle([done(job) for job in await claim(store)])
    assert (await first_ids(marked_poll), await move()) == ([], [])
    await jobs.change(id_, f"{REDRIVE}, run_at = now() - interval '1 h'")
    await jobs.connection.execute(OPERATION)
    assert (await first_ids(marked_poll), await move()) == ([id_], [id_])


@pytest.mark.parametrize("entity_key", [None, "e"])
async def test_a_mark_has_all_jobs_except_those_of_large_backlogs_and_of_endpoints(jobs, move, monkeypatch, entity_key):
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
async def test_a_full_pass_finds_jobs_that_start_or_fail_between_its_steps(
    pool, store, jobs, monkeypatch, most, was_running
):
    monkeypatch.setattr(full_scan, "MAX_PER_DESTINATION", most)
    id_ = await jobs.add()
    others = [await jobs.add(None, name) for name in "bcd"]
    running = list(await claim(store)) if was_running else []

    class Interleaved:
        """Starts the job, or lets it fail, after each statement."""

        async def fetch(self, *statement):
            found = await transaction.fetch(*statement)
            if running:
                await store.settle([retry(running.pop(), 0)])
            else:
                running.extend(await claim(store))
            return found

    async with pool.transaction() as transaction:
        assert await full_scan.full_scan(Interleaved()) == ([id_, *others], [])


async def test_a_mark_that_becomes_full_leaves_out_the_largest_destination(jobs, move, monkeypatch):
    monkeypatch.setattr(watermarks, "MAX_UNFINISHED", 6)
    small = await jobs.add_many(2)
    assert await move() == small
    await jobs.add_many(4, None, "b")
    assert await move() == small


async def test_an_earlier_release_finds_no_ids_in_a_mark_that_leaves_jobs_out(sampler, jobs, monkeypatch):
    monkeypatch.setattr(watermarks, "MAX_UNFINISHED", 4)
    listed = await jobs.add()
    await jobs.add_many(4, None, "b")
    await sampler.step()
    [(stored,)] = await rows(jobs.connection, "SELECT mark FROM outbox.sample")
    assert (stored["ids"], watermarks.deserialize(stored).ids) == (None, [listed])


def test_a_full_mark_of_an_earlier_release_is_not_taken_for_all_jobs():
    stored = {"at_s": 0.0, "era": "", "position": 0, "open": {}, "ids": list(range(20_000))}
    assert watermarks.deserialize(stored).ids is None


@pytest.mark.usefixtures("sampler")
@pytest.mark.parametrize(("statement", "fails_again"), [("unfinished_ids", False), ("status", True)])
async def test_claims_learn_that_vacuum_is_held_back_although_the_sample_fails(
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


async def test_jobs_that_a_mark_leaves_out_are_counted_reclaimed_and_repaired(
    sampler: Sampler, pool: Database, store: Store, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watermarks, "MAX_UNFINISHED", 2)
    monkeypatch.setattr(sweep, "_FULL_SCAN_INTERVAL_FACTOR", math.inf)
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


async def test_a_sample_has_no_mark_once_the_holder_has_ended(sampler: Sampler, producer: Connection) -> None:
    await producer.commit()
    # Autovacuum may hold a snapshot for a moment.
    while sampler.watermark is not None:
        await sampler.step()
    assert sampler.unremovable_rows == 0


def timeless(found: Status) -> object:
    """Returns the counts and lanes of a status, without what changes with time."""
    return (
        [
            replace(
                each, oldest_due_age_s=each.oldest_due_age_s and 1.0, done_per_s=0, outlook=None, last_delivery=None
            )
            for each in found.destinations
        ],
        [replace(each, age_s=0) for each in found.lanes],
    )


async def test_the_status_from_a_mark_is_that_from_the_indexes(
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
    assert timeless(marked) == timeless(await load_status(pool, 1))


@pytest.mark.parametrize(
    ("mark_age_s", "of_the_new"), [(0, "running"), (LEASE_S, "pending")], ids=["younger than a lease", "older"]
)
async def test_the_sweep_reads_the_jobs_since_a_mark_only_if_their_lease_can_have_expired(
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


async def test_the_sweep_finds_a_stranded_lane_from_a_mark(sampler, pool, store, jobs):
    await sampler.step()
    stranded = await jobs.add("e", status="blocked")
    assert await watermarks.list_unfinished_since(pool, sampler.watermark) is not None
    await sweeper_of(store, pool, sampler).repair_stranded()
    assert await jobs.statuses(stranded) == ["pending"]


async def test_a_mark_from_before_a_restart_of_the_server_is_not_used(sampler, pool):
    assert await watermarks.list_unfinished_since(pool, replace(sampler.watermark, era="earlier")) is None
