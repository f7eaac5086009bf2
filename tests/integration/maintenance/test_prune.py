"""Which jobs and attempts the retention statements delete, and how they avoid waiting for locks."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial

import psycopg
import pytest

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.maintenance.deletion import prune_attempts, prune_jobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from tests.support.engine.jobs import LEASE_S, TRACE, Jobs, claim, claim_ids, dead, done, retry, settled_ids
from tests.support.engine.store import Store
from tests.support.retention import prune_dead
from tests.support.waiting import eventually

HOUR_S = 3600.0


async def finished(jobs: Jobs, status: str, age_s: float, count: int = 1, entity_key: str | None = None) -> list[int]:
    """Inserts `count` jobs with this status that finished `age_s` seconds ago, and returns their ids."""
    ids = await jobs.add_many(count, entity_key)
    for id_ in ids:
        await jobs.change(id_, f"status = '{status}', holds_lane = false, finished_at = now() - interval '{age_s} s'")
    return ids


async def add_blocking_dead_job(jobs: Jobs, age_s: float, entity_key: str) -> int:
    """Inserts a job that became dead `age_s` seconds ago and blocks its lane. Returns its id."""
    [id_] = await finished(jobs, "dead", age_s, entity_key=entity_key)
    await jobs.change(id_, "holds_lane = true")
    return id_


async def test_finished_jobs_are_deleted_after_their_retention(store: Store, jobs: Jobs) -> None:
    for status in ("done", "discarded"):
        await finished(jobs, status, HOUR_S + 60)
        await finished(jobs, status, HOUR_S - 60)
    assert (await prune_jobs(store.database, HOUR_S, limit=10)).rows == 2
    assert await jobs.statuses() == ["done", "discarded"]


async def test_pruning_finished_jobs_keeps_dead_jobs(store: Store, jobs: Jobs) -> None:
    await finished(jobs, "dead", 1_000_000)
    assert (await prune_jobs(store.database, HOUR_S, limit=10)).rows == 0
    assert await jobs.statuses() == ["dead"]


async def test_unfinished_jobs_are_never_deleted(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    await claim(store)
    pending, unrouted = await jobs.add(), await jobs.add(destination=None, topic="nobody")
    for id_ in (head, second, pending, unrouted):
        await jobs.change(id_, "created_at = '2000-01-01', run_at = '2000-01-01'")
    assert (await prune_jobs(store.database, HOUR_S, limit=10)).rows == 0
    assert not await prune_dead(store.database, HOUR_S, limit=10)
    assert await jobs.statuses() == ["running", "blocked", "pending", "unrouted"]


async def test_retention_deletes_the_oldest_jobs_first_in_batches(store: Store, jobs: Jobs) -> None:
    young = await finished(jobs, "done", HOUR_S + 60, 2)
    await finished(jobs, "done", HOUR_S + 120, 3)
    first = await prune_jobs(store.database, HOUR_S, limit=3)
    assert first.rows == 3
    assert await jobs.value("SELECT array_agg(id ORDER BY id) FROM outbox.job") == young
    assert await jobs.value("SELECT min(finished_at) > %s FROM outbox.job", first.up_to)
    assert (await prune_jobs(store.database, HOUR_S, limit=3, after=first.up_to)).rows == 2
    assert await prune_jobs(store.database, HOUR_S, limit=3, after=first.up_to) == (0, None)


async def test_prune_cursor_skips_the_dead_tuples_of_earlier_batches(store: Store, jobs: Jobs, database: str) -> None:
    """An open transaction keeps vacuum from removing 5,000 deleted rows. The next batch must not read them."""
    await finished(jobs, "done", HOUR_S + 60)
    await jobs.connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at)"
        " SELECT 'a', 't', '{}', 'done', false, now() - n * interval '1 s' - interval '3 h'"
        " FROM generate_series(1, 5000) n"
    )
    explain = b"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) " + SQL["prune_jobs"]

    async def pages(after: object) -> int:
        async with jobs.connection.transaction(force_rollback=True):
            parameters = {"age_s": HOUR_S, "limit": 100, "after": after, "ahead_s": 0.0}
            [[[plan]]] = await (await jobs.connection.execute(explain, parameters)).fetchall()
        return int(plan["Plan"]["Shared Hit Blocks"] + plan["Plan"]["Shared Read Blocks"])

    async with await psycopg.AsyncConnection.connect(database) as looking:
        await looking.set_isolation_level(psycopg.IsolationLevel.REPEATABLE_READ)
        await looking.execute("SELECT FROM outbox.job")
        deleted = await prune_jobs(store.database, 2 * HOUR_S, limit=10_000)
        assert deleted.rows == 5_000
        assert await pages(deleted.up_to) < 50
        assert await pages(None) > 200


async def test_old_attempts_are_deleted_in_batches(store: Store, jobs: Jobs) -> None:
    await jobs.add_many(6)
    await store.settle([retry(job) for job in await claim(store)])
    await jobs.connection.execute("UPDATE outbox.attempt SET failed_at = now() - interval '2 h' WHERE job_id > 1")
    counts = [(await prune_attempts(store.database, HOUR_S, limit=3)).rows for _ in range(3)]
    assert counts == [3, 2, 0]
    assert await jobs.value("SELECT array_agg(job_id) FROM outbox.attempt") == [1]


async def test_retention_skips_locked_jobs(store: Store, jobs: Jobs, database: str) -> None:
    locked, _ = await finished(jobs, "done", HOUR_S + 60, 2)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [locked])
        assert (await prune_jobs(store.database, HOUR_S, limit=10)).rows == 1


async def test_dead_jobs_are_deleted_after_their_retention(store: Store, jobs: Jobs) -> None:
    await finished(jobs, "dead", HOUR_S + 60, 2)
    [young] = await finished(jobs, "dead", HOUR_S - 60)
    assert await prune_dead(store.database, HOUR_S, limit=10) == {"a": 2}
    assert await jobs.value("SELECT array_agg(id) FROM outbox.job") == [young]


async def test_deleting_a_dead_job_unblocks_its_lane(store: Store, jobs: Jobs) -> None:
    await add_blocking_dead_job(jobs, HOUR_S + 60, "e")
    following = await jobs.add_many(2, "e")
    assert await claim_ids(store) == []
    assert await prune_dead(store.database, HOUR_S, limit=10) == {"a": 1}
    assert await claim_ids(store) == following[:1]
    assert await jobs.stranded() == []


@pytest.mark.long
async def test_locked_dead_job_does_not_prevent_deleting_other_dead_jobs(
    store: Store, jobs: Jobs, database: str
) -> None:
    locked, *_ = [await add_blocking_dead_job(jobs, HOUR_S + 60, f"e{n}") for n in range(3)]
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [locked])
        assert await prune_dead(store.database, HOUR_S, limit=10) == {"a": 2}
    assert await prune_dead(store.database, HOUR_S, limit=10) == {"a": 1}


async def test_nonblocking_dead_jobs_are_deleted_even_while_their_lane_is_locked(
    store: Store, jobs: Jobs, database: str
) -> None:
    await finished(jobs, "dead", HOUR_S + 60, 3, "e")
    holder = await jobs.add("e")
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [holder])
        assert await prune_dead(store.database, HOUR_S, limit=10) == {"a": 3}
    assert await jobs.statuses() == ["pending"]


async def test_prune_dead_keeps_a_blocking_dead_job_unless_its_lane_was_locked_first(
    jobs: Jobs, open_database: Callable[..., Awaitable[Database]]
) -> None:
    dead = await add_blocking_dead_job(jobs, HOUR_S + 60, "e")
    async with (await open_database()).transaction() as transaction:
        await transaction.fetch("prune_dead", {"ids": [dead], "holding_ids": [], "age_s": HOUR_S})
    assert await jobs.statuses() == ["dead"]


async def test_retention_skips_locked_attempts(store: Store, jobs: Jobs, database: str) -> None:
    locked, _ = await jobs.add_many(2)
    await store.settle([retry(job) for job in await claim(store)])
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.attempt WHERE job_id = %s FOR UPDATE", [locked])
        assert (await prune_attempts(store.database, 0.0, limit=10)).rows == 1
    assert (await prune_attempts(store.database, 0.0, limit=10)).rows == 1


@pytest.fixture
async def deleting_store(open_database: Callable[..., Awaitable[Database]]) -> Store:
    """A store with `keep_done=False`, which deletes jobs on delivery."""
    return Store(await open_database("deleting"), locked_by="deleting", lease_s=LEASE_S, keep_done=False)


async def test_settle_without_keep_done_deletes_only_delivered_jobs(deleting_store: Store, jobs: Jobs) -> None:
    delivered, failed, dead_letter = await jobs.add_many(3)
    by_id = {job.id: job for job in await claim(deleting_store)}
    batch = [done(by_id[delivered]), retry(by_id[failed]), dead(by_id[dead_letter], blocks=False)]
    assert settled_ids(await deleting_store.settle(batch)) == {delivered, failed, dead_letter}
    assert await jobs.value("SELECT array_agg(id ORDER BY id) FROM outbox.job") == [failed, dead_letter]
    assert await jobs.value("SELECT array_agg(trace_id) FROM outbox.attempt") == [TRACE, TRACE]


async def test_settle_without_keep_done_still_advances_the_lane(deleting_store: Store, jobs: Jobs) -> None:
    _, second, third = await jobs.add_many(3, "e")
    [job] = await claim(deleting_store)
    [started] = (await deleting_store.settle([done(job, chain=True)])).started
    assert started.id == second
    await deleting_store.settle([done(started)])
    assert await claim_ids(deleting_store) == [third]
    assert await jobs.stranded() == []


async def test_settle_without_keep_done_deletes_nothing_for_a_stale_outcome(deleting_store: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    [late] = await claim(deleting_store)
    await jobs.change(id_, "claims = claims + 1")
    assert settled_ids(await deleting_store.settle([done(late)])) == set()
    await jobs.change(id_, "claims = claims - 1, locked_by = 'other'")
    assert settled_ids(await deleting_store.settle([done(late)])) == set()
    assert await jobs.statuses(id_) == ["running"]


@pytest.mark.parametrize("locked", ["is skipped", "is waited for"])
async def test_retention_does_not_deadlock_with_a_redrive(
    store: Store, jobs: Jobs, database: str, monkeypatch: pytest.MonkeyPatch, locked: str
) -> None:
    """The redrive locks the newer job first and then the older one. Without SKIP LOCKED this must deadlock."""
    if locked == "is waited for":
        monkeypatch.setitem(SQL, "prune_jobs", SQL["prune_jobs"].replace(b"FOR UPDATE SKIP LOCKED", b"FOR UPDATE"))
    [younger] = await finished(jobs, "done", HOUR_S + 60)
    [older] = await finished(jobs, "done", HOUR_S + 120)
    lock = b"SELECT FROM outbox.job WHERE id = %s FOR UPDATE"
    async with await psycopg.AsyncConnection.connect(database) as redriving:
        await redriving.execute(lock, [younger])
        retaining = asyncio.create_task(prune_jobs(store.database, HOUR_S, limit=10))
        pid = redriving.info.backend_pid
        waits = "SELECT count(*) FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"

        async def waits_or_is_done() -> bool:
            return retaining.done() or await jobs.value(waits, pid)

        await eventually(waits_or_is_done, every_s=0)
        outcome = (await asyncio.gather(redriving.execute(lock, [older]), retaining, return_exceptions=True))[0:2]
    deadlocked = [each for each in outcome if isinstance(each, CONFLICT_ERRORS)]
    if locked == "is waited for":
        assert deadlocked
    else:
        assert not deadlocked
        assert outcome[1].rows == 1  # type: ignore[union-attr]


@pytest.mark.long
async def test_deliveries_redrives_and_retention_do_not_deadlock(
    store: Store, other: Store, jobs: Jobs, open_database: Callable[..., Awaitable[Database]]
) -> None:
    """Every finished job is redriven by one task and deleted by another at the same time."""
    letters = DeadLetters(await open_database("operator"), actor="test")
    deleted: Counter[str] = Counter()
    deadlocks: list[Exception] = []
    over = asyncio.Event()

    async def again(step: Callable[[], Awaitable[object]]) -> None:
        while not over.is_set():
            try:
                await step()
            except CONFLICT_ERRORS as conflict:
                deadlocks.extend([conflict] if isinstance(conflict, psycopg.errors.DeadlockDetected) else [])

    async def deliver(replica: Store) -> None:
        await jobs.add_many(10, "e")
        await jobs.add_many(10)
        claimed = await claim(replica)
        while claimed:
            batch = [dead(job, blocks=job.entity_key is not None) if job.id % 4 == 0 else done(job, chain=True)
                     for job in claimed]  # fmt: skip
            claimed = (await replica.settle(batch)).started

    async def clean() -> None:
        deleted["finished"] += (await prune_jobs(store.database, 0.0, limit=7)).rows
        deleted["dead"] += (await prune_dead(store.database, 0.0, limit=5)).total()
        if deleted["finished"] > 500 and deleted["dead"] > 50:
            over.set()

    async def redrive() -> None:
        found = await jobs.value("SELECT array_agg(id) FROM outbox.job WHERE status IN ('done', 'dead')")
        await letters.redrive(Selection(ids=tuple(found or [1])), force=True)

    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        for step in (partial(deliver, store), partial(deliver, other), clean, redrive):
            group.create_task(again(step))
    assert deadlocks == []
    assert await jobs.stranded() == []
    assert await jobs.value("SELECT count(*) > 20 FROM outbox.operation WHERE verb = 'redrive'")


@pytest.mark.parametrize(("destination", "records"), [("a", 0), ("ep.*", 1)])
async def test_retention_of_zero_shortens_the_endpoints_history_only_if_it_applies_to_them(
    store: Store, jobs: Jobs, destination: str, records: int
) -> None:
    await jobs.connection.execute("INSERT INTO outbox.endpoint_setting VALUES (true, true, 5, false, 0)")
    await prune_jobs(store.database, 0, limit=10, destinations=[destination], ahead_s=60)
    assert await jobs.value("SELECT count(*) FROM outbox.pruned_history") == records


async def test_settle_that_deletes_its_job_does_not_scan_the_lanes_deleted_jobs(jobs: Jobs) -> None:
    scans = "SELECT pg_stat_get_xact_tuples_returned('outbox.job_lane'::regclass)"
    async with jobs.connection.transaction():
        await jobs.connection.execute(
            "INSERT INTO outbox.job (destination, topic, entity_key, payload)"
            " SELECT 'a', 't', 'e', '{}' FROM generate_series(1, 200)"
        )
        # An open transaction keeps the deleted rows, as a backup does.
        await jobs.connection.execute("DELETE FROM outbox.job WHERE id < (SELECT max(id) FROM outbox.job)")
        await jobs.connection.execute(
            "UPDATE outbox.job SET status = 'running', attempts = 1, claims = 1, locked_by = 'r', locked_until = now()"
        )
        before = await jobs.value(scans)
        await jobs.connection.execute("DELETE FROM outbox.job WHERE status = 'running'")
        assert await jobs.value(scans) - before < 10


async def test_settle_that_deletes_its_job_records_that_it_overtook_an_expired_job(jobs: Jobs) -> None:
    [expired] = await finished(jobs, "discarded", 1, entity_key="e")
    name = await jobs.value("SELECT destination FROM outbox.job")
    sent = await jobs.value(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload) VALUES (%s, 't', 'e', '{}') RETURNING id",
        name,
    )
    await jobs.connection.execute(
        "UPDATE outbox.job SET status = 'running', attempts = 1, claims = 1, locked_by = 'r', locked_until = now()"
        " WHERE holds_lane"
    )
    await jobs.connection.execute("DELETE FROM outbox.job WHERE status = 'running'")
    assert await jobs.value("SELECT sent_id FROM outbox.newest_jobs(%s, 'e', %s)", name, expired) == sent
