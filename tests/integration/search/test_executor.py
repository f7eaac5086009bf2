"""A search scans each row once, and tolerates jobs that change between its statements."""

import pytest

from relay.database.connection.pool import Database
from relay.operator.jobs.search import listing
from relay.operator.jobs.search.listing import list_jobs
from relay.operator.jobs.search.query import JobQuery


@pytest.fixture
async def pool(database, connection):
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'a', 't', to_json(n) FROM generate_series(1, 35) n"
    )
    async with Database(database, name="test", pool_size=1) as pool:
        yield pool


async def test_payload_search_scans_each_job_once(pool, monkeypatch):
    fetch, batch_sizes = pool.fetch, []

    async def record(name, parameters):
        if name == "scan_all":
            batch_sizes.append(parameters["batch_size"])
        return await fetch(name, parameters)

    monkeypatch.setattr(listing, "PAYLOAD_BATCH_SIZE", 10)
    monkeypatch.setattr(pool, "fetch", record)
    page = await list_jobs(pool, JobQuery(payload="$ == 1"), limit=5, max_batches=None)
    assert ([job.id for job in page.jobs], page.payloads, batch_sizes) == ([1], 35, [10] * 4)


@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM outbox.job WHERE id <= 2",
        "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now() WHERE id <= 2",
    ],
)
async def test_job_list_continues_past_jobs_that_change_after_the_scan(pool, connection, monkeypatch, change):
    fetch = pool.fetch

    async def change_before_loading(name, parameters):
        if name == "listed_jobs":
            await connection.execute(change)
        return await fetch(name, parameters)

    monkeypatch.setattr(pool, "fetch", change_before_loading)
    page = await list_jobs(pool, JobQuery(status="pending"), limit=2, max_batches=None)
    assert [job.id for job in page.jobs] == [3, 4]
