"""The order of job search results."""

import json

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.retries import Retries
from relay.operator.jobs.search import executor
from relay.operator.jobs.search.listing import list_jobs
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from tests.support.queries import column

RUN_AT = "2200-01-01 00:00:00+00"
# Jobs 1 to 4 belong to the entity `e`. Even ids go to destination `a` and odd ids to `b`. Job 4 has the highest
# priority.
JOBS = """
INSERT INTO outbox.job (destination, tenant, topic, entity_key, idempotency_key, payload, priority, attempts, claims,
                        run_at)
SELECT (ARRAY['a', 'b'])[n %% 2 + 1], 'acme', 't', CASE WHEN n <= 4 THEN 'e' END, 'k', '1', (n <> 4)::integer, 1, 1, %s
  FROM generate_series(1, 6) n
"""
ENTITY_PENDING = JobQuery(Selection(entity_key="e"), "pending")


@pytest.fixture(autouse=True)
async def pool(database, connection):
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(JOBS, [RUN_AT])
    async with Database(database, name="test", pool_size=1) as pool:
        yield pool


@pytest.mark.parametrize("sort_size", [2, 100], ids=["too many to sort", "sorted"])
async def test_pending_jobs_of_an_entity_are_listed_in_claim_order(pool, monkeypatch, sort_size):
    monkeypatch.setattr(executor, "BATCH_SIZE", sort_size)
    assert [job.id for job in (await list_jobs(pool, ENTITY_PENDING, limit=9)).jobs] == [4, 2, 1, 3]


async def test_limited_retry_or_cancel_for_a_tenant_entity_selects_the_lowest_ids(pool, database, connection):
    await migrate(database, endpoints=True)
    selection = Selection(tenant="acme", entity_key="e", limit=2)
    await Retries(pool, actor="Ada").retry(selection)
    assert await column(connection, "SELECT id FROM outbox.job WHERE run_at <= now() ORDER BY id") == [1, 2]
    await WaitingJobs(pool, actor="Ada").cancel(selection)
    assert await column(connection, "SELECT id FROM outbox.job WHERE status = 'discarded' ORDER BY id") == [1, 2]


async def test_job_show_command_prints_json_in_id_order_across_batches(installation, connection):
    await connection.execute("UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now()")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, idempotency_key, payload)"
        " SELECT 'a', 't', CASE n WHEN 1 THEN 'k' ELSE 'other' END, '1' FROM generate_series(%s::integer, 1, -1) n",
        [executor.BATCH_SIZE],
    )
    installation.configure({})
    lines = (await installation.command("job", "show", "k", "--json")).output.splitlines()
    assert [json.loads(line)["job"]["id"] for line in lines] == [1, 2, 3, 4, 5, 6, 6 + executor.BATCH_SIZE]


async def test_job_list_rejects_a_cursor_from_a_different_sort_order(pool, installation):
    page = await list_jobs(pool, ENTITY_PENDING, limit=2)
    installation.configure({})
    done = await installation.command("job", "list", "--cursor", page.cursor)
    assert (done.code, "a different sort order" in done.error) == (2, True)
