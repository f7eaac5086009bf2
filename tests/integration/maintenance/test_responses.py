"""The response body of a failed attempt can echo the payload, so it is cleared when the job is deleted.

The rest of the attempt's row is kept.
"""

import random

import psycopg
import pytest

from relay.config.sections import RetentionSection
from relay.database import orphaned_responses
from relay.database.statements import SQL
from relay.maintenance import retention
from relay.maintenance.deletion import prune_jobs
from relay.model.served import ServedDestinations
from tests.support.engine.jobs import LEASE_S, claim, dead, done, retry
from tests.support.engine.store import Store
from tests.support.retention import prune_dead

RESPONSES = "SELECT array_agg(response ORDER BY job_id, claim) FROM outbox.attempt"
QUEUED = "SELECT count(*) FROM outbox.orphan_queue"
ATTEMPTS = """
INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, response)
SELECT %s, n, n, 'r', 'status', '422', 0, 'echo' FROM generate_series(1, %s) n
"""


async def fail_once(store, jobs, outcome=lambda job: retry(job, 0.0)):
    job_id = await jobs.add()
    await store.settle([outcome(job) for job in await claim(store)])
    await jobs.connection.execute("UPDATE outbox.attempt SET response = 'echo'")
    return job_id


def retainer(store, **options):
    settings = RetentionSection(sweep_s=100)
    return retention.Pruner(
        store.database, ServedDestinations(), lambda: settings, wake=lambda _: None, rng=random.Random(1), **options
    )


@pytest.fixture
async def deleting(open_database):
    """A store for a replica with `retention.done_s: 0`, which deletes jobs on delivery."""
    return Store(await open_database("deleting"), locked_by="deleting", lease_s=LEASE_S, keep_done=False)


@pytest.mark.parametrize("destinations", [(), ("a",)])
@pytest.mark.parametrize("status", ["done", "discarded"])
async def test_deleting_a_finished_job_clears_its_responses(store, jobs, destinations, status):
    job_id = await fail_once(store, jobs)
    if status == "done":
        await store.settle([done(job) for job in await claim(store)])
    else:
        await jobs.change(job_id, "status = 'discarded', holds_lane = false, finished_at = now()")
    await fail_once(store, jobs)
    await prune_jobs(store.database, 0.0, limit=10, destinations=destinations)
    assert await jobs.value(RESPONSES) == [b"", b"echo"]


async def test_deleting_a_dead_letter_clears_its_responses(store, jobs):
    await fail_once(store, jobs, lambda job: dead(job, blocks=False))
    await prune_dead(store.database, 0.0, limit=10)
    assert await jobs.value(RESPONSES) == [b""]


async def test_deleting_a_job_on_delivery_clears_its_responses(deleting, jobs):
    await fail_once(deleting, jobs)
    await deleting.settle([done(job) for job in await claim(deleting)])
    assert await jobs.value(RESPONSES) == [b""]


async def test_deleting_a_job_that_never_failed_skips_the_response_cleanup(store, deleting, jobs, monkeypatch):
    monkeypatch.setitem(SQL, "clear_responses", b"SELECT 1 / 0")
    # The trigger would clear these responses if it fired.
    for each in (store, deleting):
        await jobs.connection.execute(ATTEMPTS, [await jobs.add(), 1])
        await each.settle([done(job) for job in await claim(each)])
    await prune_jobs(store.database, 0.0, limit=10)
    assert (await jobs.statuses(), await jobs.value(RESPONSES)) == ([], [b"echo"] * 2)


@pytest.mark.parametrize("replication_role", ["origin", "replica"])
async def test_manually_deleting_a_job_clears_its_responses(store, jobs, replication_role):
    await fail_once(store, jobs)
    async with jobs.connection.transaction():
        await jobs.connection.execute("SELECT set_config('session_replication_role', %s, true)", [replication_role])
        await jobs.connection.execute("DELETE FROM outbox.job")
    assert (await jobs.value(RESPONSES), await jobs.value(QUEUED)) == ([b""], 0)


async def test_response_locked_during_a_job_delete_is_queued_and_cleared_by_retention(store, jobs, database):
    await fail_once(store, jobs)
    retaining = retainer(store)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.attempt FOR SHARE")
        await jobs.connection.execute("DELETE FROM outbox.job")
        await retaining.step()
        assert (await jobs.value(RESPONSES), await jobs.value(QUEUED)) == ([b"echo"], 1)
    await retaining.step()
    assert (await jobs.value(RESPONSES), await jobs.value(QUEUED)) == ([b""], 0)


async def test_slow_delete_statement_queues_the_response_cleanup_instead_of_running_it(store, jobs):
    await fail_once(store, jobs)
    await jobs.connection.execute("DELETE FROM outbox.job WHERE (SELECT true FROM pg_sleep(1))")
    assert (await jobs.value(RESPONSES), await jobs.value(QUEUED)) == ([b"echo"], 1)


async def test_orphan_queue_is_processed_in_batches(store, jobs):
    await jobs.connection.execute("INSERT INTO outbox.orphan_queue SELECT generate_series(1, 150)")
    assert (await orphaned_responses.clear_queued(store.database, 100), await jobs.value(QUEUED)) == (True, 50)
    assert (await orphaned_responses.clear_queued(store.database, 100), await jobs.value(QUEUED)) == (False, 0)


async def test_responses_that_are_already_orphaned_are_cleared_in_batches(store, jobs, monkeypatch):
    monkeypatch.setattr(orphaned_responses, "SCAN_BATCH_SIZE", 2)
    for job_id, attempts in ((await jobs.add(), 3), (100, 1), (101, 1)):
        await jobs.connection.execute(ATTEMPTS, [job_id, attempts])
    retaining = retainer(store)
    for cleared in (0, 1, 2):
        await retaining.step()
        assert await jobs.value(RESPONSES) == [b"echo"] * 3 + [b""] * cleared + [b"echo"] * (2 - cleared)


@pytest.mark.parametrize(("every_s", "response"), [(3_600.0, b"echo"), (0.0, b"")])
async def test_orphaned_response_scan_repeats_only_after_its_interval(store, jobs, monkeypatch, every_s, response):
    monkeypatch.setattr(retention, "_ORPHAN_SCAN_S", every_s)
    retaining = retainer(store)
    await retaining.step()
    await jobs.connection.execute(ATTEMPTS, [100, 1])
    await retaining.step()
    assert await jobs.value(RESPONSES) == [response]


async def test_locked_response_found_by_the_orphan_scan_is_cleared_once_unlocked(store, jobs, database):
    await jobs.connection.execute(ATTEMPTS, [100, 1])
    retaining = retainer(store)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute("SELECT FROM outbox.attempt FOR UPDATE")
        await retaining.step()
    await retaining.step()
    assert await jobs.value(RESPONSES) == [b""]


async def test_unfinished_orphan_scan_does_not_keep_a_database_from_sleeping(store, jobs, monkeypatch):
    monkeypatch.setattr(orphaned_responses, "SCAN_BATCH_SIZE", 2)
    for job_id in range(100, 105):
        await jobs.connection.execute(ATTEMPTS, [job_id, 1])
    assert await retainer(store, sleeps=True).step() > 100
    assert await jobs.value(RESPONSES) == [b""] * 2 + [b"echo"] * 3
