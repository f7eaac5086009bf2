"""Only the lease holder stores a successful response, and the response is deleted with the job or its payload."""

from dataclasses import replace

import pytest

from relay.database.statements import SQL
from relay.maintenance.deletion import prune_jobs
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs, strip_responses
from tests.support.engine.jobs import claim, done

STORED = "SELECT array_agg(body ORDER BY job_id) FROM outbox.response"
RESEND = "status = 'pending', holds_lane = true, redrive = true, attempts = 0, finished_at = NULL, locked_by = NULL"


def delivered_with_body(job, body, duration_s=0.0123456):
    return replace(done(job), response=body, http_status=200, duration_s=duration_s)


async def deliver(store, body):
    [job] = await claim(store)
    await store.settle([delivered_with_body(job, body)])


async def shown(store, job_id):
    [details] = await Jobs(store.database, actor="test").details([job_id], attempt_limits={}, content=False)
    return details


@pytest.fixture
async def delivered(store, jobs):
    job_id = await jobs.add()
    await deliver(store, b"first")
    assert await jobs.value(STORED) == [b"first"]
    return job_id


@pytest.mark.parametrize(
    ("body", "text", "encoded"),
    [(b"", "", None), (b"\xff\0", None, "/wA="), (("€" * 1366).encode()[:4096], "€" * 1365, None)],
    ids=["empty", "binary", "cut"],
)
async def test_job_details_include_the_response_unless_it_is_stripped(store, jobs, body, text, encoded):
    job_id = await jobs.add()
    await deliver(store, body)
    details = await shown(store, job_id)
    assert (details.job.response, details.job.response_base64, details.job.failures) == (text, encoded, [])
    withheld = strip_responses(details).job
    assert (withheld.response, withheld.response_base64) == (None, None)


async def test_only_the_lease_holder_stores_its_response(store, jobs):
    await jobs.add()
    [job] = await claim(store)
    stale = delivered_with_body(replace(job, locked_by="other 1"), b"stale", 5.0)
    await store.settle([stale])
    assert await jobs.value(STORED) is None
    await store.settle([stale, delivered_with_body(job, b"current"), stale])
    await store.settle([stale])
    assert await jobs.value(STORED) == [b"current"]


async def test_batch_without_responses_skips_the_store_responses_statement(store, jobs, monkeypatch):
    monkeypatch.setitem(SQL, "store_responses", b"SELECT 1 / 0")
    await jobs.add()
    await deliver(store, None)
    assert await jobs.statuses() == ["done"]


@pytest.mark.parametrize(("body", "text"), [(b"second", "second"), (None, None)])
async def test_resent_job_never_shows_an_earlier_response(store, jobs, delivered, body, text):
    await jobs.change(delivered, RESEND)
    assert (await shown(store, delivered)).job.response is None
    await deliver(store, body)
    assert (await shown(store, delivered)).job.response == text


async def test_job_deleted_on_delivery_leaves_no_stored_response(store, jobs, delivered):
    await jobs.change(delivered, RESEND)
    store.keep_done = False
    await deliver(store, b"second")
    assert await jobs.value(STORED) is None


@pytest.mark.usefixtures("delivered")
@pytest.mark.parametrize("destinations", [(), ("a",)])
async def test_retention_deletes_the_response_with_its_job(store, jobs, destinations):
    await jobs.add()
    await deliver(store, b"second")
    await prune_jobs(store.database, 0.0, limit=1, destinations=destinations)
    assert await jobs.value(STORED) == [b"second"]


@pytest.mark.parametrize("is_resent", [False, True])
async def test_erasure_deletes_the_response(store, jobs, delivered, is_resent):
    if is_resent:
        await jobs.change(delivered, RESEND)
    await Erasure(store.database, actor="test").erase(Selection(ids=(delivered,)), discard=True)
    assert await jobs.value(STORED) is None


@pytest.mark.usefixtures("delivered")
@pytest.mark.parametrize("statement", [SQL["copy_truncate"], "TRUNCATE outbox.job"], ids=["current", "earlier release"])
async def test_disarming_a_database_copy_deletes_all_responses(jobs, statement):
    async with jobs.connection.transaction(force_rollback=True):
        await jobs.connection.execute(statement)
        assert await jobs.value(STORED) is None
