"""The attempts and earlier deliveries of a job, as shown to tenants and operators."""

from datetime import UTC, datetime

import pytest

from relay.endpoints import erasure
from relay.endpoints.scope import TenantScope
from relay.model.job_state import EarlierDelivery
from relay.operator.bulk.erasure import Erasure
from relay.operator.endpoints import history, outcomes, resending
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs
from tests.support.endpoints.rows import BACKING_OFF, DEAD, DONE, create_endpoint, job
from tests.support.queries import Connection, rows

FIRST = DONE | {"run_at": "'2026-01-01 00:00:00Z'", "finished_at": "'2026-01-01 00:00:02Z'"}
DELIVER = """
UPDATE outbox.job
   SET status = 'done', holds_lane = false, attempts = 1, locked_by = '200', run_at = now(), finished_at = now()
"""
KEPT = "SELECT job_id FROM outbox.delivery"


async def resent(scope: TenantScope, connection: Connection) -> int:
    """Creates a job that was delivered, resent and delivered again, and returns its id."""
    await create_endpoint(scope)
    job_id = await job(connection, scope.tenant, FIRST)
    await resending.resend(scope, job_id)
    await connection.execute(DELIVER)
    return job_id


async def test_each_resend_records_the_previous_delivery_in_the_job_history(
    acme: TenantScope, connection: Connection
) -> None:
    job_id = await resent(acme, connection)
    await resending.resend(acme, job_id)

    first, second = (await history.show_job(acme, job_id)).earlier_deliveries
    assert first == EarlierDelivery(3, datetime(2026, 1, 1, 0, 0, 2, tzinfo=UTC), 204, 2.0)
    assert (second.attempt, second.status) == (1, 200)
    [shown] = await Jobs(acme.database, actor="Ada").show(str(job_id), by_key=False, attempt_limits={}, content=False)
    delivered = [each.event for each in shown.timeline if "succeeded" in each.event]
    assert delivered == ["request 1 succeeded with status 204", "request 2 succeeded with status 200"]
    assert await rows(connection, "SELECT FROM outbox.attempt") == []


async def test_resending_a_dead_job_records_no_earlier_delivery(acme: TenantScope, connection: Connection) -> None:
    await create_endpoint(acme)
    await resending.resend(acme, await job(connection, "acme", DEAD))
    assert await rows(connection, KEPT) == []


@pytest.mark.parametrize("end", ["retention", "job erase", "tenant erase"])
async def test_earlier_deliveries_are_deleted_when_the_job_is_pruned_or_erased(
    acme: TenantScope, globex: TenantScope, connection: Connection, end: str
) -> None:
    job_id, other = await resent(acme, connection), await resent(globex, connection)
    if end == "retention":
        await connection.execute("UPDATE outbox.job SET finished_at = '2026-01-02Z' WHERE id = %s", (job_id,))
        await acme.database.transact(("prune_jobs", {"after": None, "age_s": 3_600, "limit": 10, "ahead_s": 0}))
    elif end == "job erase":
        await Erasure(acme.database, actor="Ada").erase(Selection(ids=(job_id,)))
    else:
        await erasure.erase_tenant(acme, cursor=None, dry_run=False)
    assert await rows(connection, KEPT) == [(other,)]


async def test_show_job_includes_max_attempts_and_the_retry_schedule(acme: TenantScope, connection: Connection) -> None:
    await create_endpoint(acme)
    usual = await history.show_job(acme, await job(connection, "acme", BACKING_OFF))
    own = await history.show_job(acme, await job(connection, "acme", BACKING_OFF | {"max_attempts": "5"}))
    assert (usual.job.attempts, usual.job.max_attempts, len(usual.schedule_s)) == (3, 12, 11)
    assert (own.job.max_attempts, own.schedule_s) == (5, [0.05, 0.1, 0.2, 0.2])


async def test_recent_outcomes_count_only_the_newest_jobs_of_each_endpoint(
    acme: TenantScope, globex: TenantScope, connection: Connection
) -> None:
    orders, invoices = (
        await create_endpoint(acme, topics=["order.*"]),
        await create_endpoint(acme, topics=["invoice.sent"]),
    )
    await create_endpoint(globex)
    await job(connection, "acme", DEAD, topic="invoice.sent")
    await job(connection, "acme", DEAD)
    for state in (FIRST, FIRST, DEAD, BACKING_OFF, DEAD | {"status": "'discarded'"}):
        await job(connection, "acme", state)
    insert = b"INSERT INTO outbox.job (tenant, topic, payload) SELECT 'acme', 'order.paid', '{}'"
    await connection.execute(insert + b" FROM generate_series(5, %s)", (outcomes.JOBS_PER_ENDPOINT,))
    await job(connection, "globex", DONE)

    assert (await outcomes.recent_outcomes(acme)).outcomes == [
        outcomes.RecentOutcomes(
            orders, 2, 1, 1, outcomes.JOBS_PER_ENDPOINT - 4, datetime(2026, 1, 1, 0, 0, 2, tzinfo=UTC)
        ),
        outcomes.RecentOutcomes(invoices, 0, 1, 0, 0, None),
    ]
