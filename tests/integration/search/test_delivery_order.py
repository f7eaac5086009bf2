"""Lists of one entity follow the delivery order across pages, although the indexes are in id order."""

import random

import pytest

from relay.database.connection.pool import Database
from relay.operator.bulk import batches
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.search import listing
from relay.operator.jobs.search.cursor import parse_cursor
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from tests.support.moves import move_jobs
from tests.support.queries import column

ENTITY = Selection(entity_key="e")
_ADD = """
INSERT INTO outbox.job (destination, entity_key, topic, payload, status, holds_lane, finished_at)
SELECT %s, 'e', 't', '1', s, s = 'blocked', CASE WHEN s <> 'blocked' THEN now() END
  FROM CAST(%s AS text) AS s, generate_series(1, %s)
RETURNING id
"""
_JOBS = "SELECT id FROM outbox.job j WHERE status = %s ORDER BY destination, outbox.position_of(j)"


@pytest.fixture
async def pool(database):
    async with Database(database, name="test", pool_size=1) as pool:
        yield pool


async def add(connection, destination, status, count=1):
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        return await column(connection, _ADD, destination, status, count)


@pytest.fixture
async def _shuffled(connection):
    """Interleaves 30 inserts with moves of random earlier jobs, some of which move twice."""
    rng, ids = random.Random(1), []
    for _ in range(30):
        ids += await add(connection, rng.choice("ab"), rng.choice(["blocked", "dead", "done"]))
        await move_jobs(connection, *rng.choices(ids, k=rng.randrange(2)))


async def list_all(pool, query, limit):
    pages = [await listing.list_jobs(pool, query, limit=limit)]
    while pages[-1].cursor:
        pages.append(await listing.list_jobs(pool, query, limit=limit, cursor=parse_cursor(pages[-1].cursor)))
    return [job.id for page in pages for job in page.jobs]


@pytest.mark.usefixtures("_shuffled")
@pytest.mark.parametrize(("batch_size", "limit"), [(1, 9), (4, 1), (100, 2)])
async def test_pages_of_an_entity_are_in_delivery_order(pool, connection, monkeypatch, batch_size, limit):
    monkeypatch.setattr(listing, "BATCH_SIZE", batch_size)
    in_order = await column(connection, "SELECT id FROM outbox.job j ORDER BY outbox.position_of(j)")
    assert await list_all(pool, JobQuery(ENTITY), limit) == in_order[::-1]
    assert await list_all(pool, JobQuery(ENTITY, sort="oldest"), limit) == in_order
    for status in ("blocked", "dead"):
        assert await list_all(pool, JobQuery(ENTITY, status), limit) == await column(connection, _JOBS, status)


@pytest.mark.usefixtures("_shuffled")
async def test_dead_letters_of_an_entity_are_in_delivery_order(pool, connection, monkeypatch):
    monkeypatch.setattr(batches, "SCAN_SIZE", 2)
    page = await DeadLetters(pool, actor="Ada").page(ENTITY, after=None, limit=30, behind_cap=1)
    assert [job.id for job in page.jobs] == await column(connection, _JOBS, "dead")


async def test_limited_cancel_for_an_entity_selects_its_first_jobs(pool, connection):
    moved, *others = await add(connection, "a", "blocked", 3)
    await move_jobs(connection, moved)
    await WaitingJobs(pool, actor="Ada").cancel(Selection(entity_key="e", limit=2))
    assert await column(connection, _JOBS, "discarded") == others


@pytest.mark.parametrize("query", [JobQuery(ENTITY), JobQuery(ENTITY, "blocked")], ids=["newest", "destination"])
async def test_listing_a_lane_of_moved_jobs_reads_each_job_at_most_three_times(pool, connection, monkeypatch, query):
    ids = await add(connection, "a", "blocked", 200)
    await move_jobs(connection, *ids)
    fetch, read = pool.fetch, []

    async def record(name, parameters):
        read.extend(parameters["ids"] if name == "job_positions" else ())
        return await fetch(name, parameters)

    monkeypatch.setattr(listing, "BATCH_SIZE", 20)
    monkeypatch.setattr(pool, "fetch", record)
    assert sorted(await list_all(pool, query, 20)) == ids
    assert len(ids) <= len(read) <= 3 * len(ids) + 20
