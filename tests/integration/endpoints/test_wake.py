"""Every operation that makes an endpoint's jobs due notifies the replicas after it commits."""

from datetime import timedelta

from relay.endpoints import bulk_retry
from relay.endpoints.scope import TenantScope
from relay.operator.endpoints import changes, resending, retrying
from tests.integration.endpoints.failing import NEW_URL, fill, make_maintenance, run_maintenance
from tests.support.endpoints.rows import BACKING_OFF, DEAD, create_endpoint, job
from tests.support.queries import Connection
from tests.support.wakes import Wakes


async def test_retrying_an_endpoint_notifies_replicas(wakes: Wakes, acme: TenantScope, connection: Connection) -> None:
    name = await create_endpoint(acme)
    await job(connection, "acme", BACKING_OFF)
    assert await wakes(retrying.retry_endpoint(acme, name), name)


async def test_retrying_a_job_notifies_replicas(wakes: Wakes, acme: TenantScope, connection: Connection) -> None:
    name = await create_endpoint(acme)
    assert await wakes(retrying.retry_job(acme, await job(connection, "acme", BACKING_OFF)), name)


async def test_background_batch_of_a_large_retry_notifies_replicas(
    wakes: Wakes, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await fill(connection, bulk_retry.BATCH_SIZE + 1)
    await retrying.retry_endpoint(acme, name)
    assert await wakes(run_maintenance(make_maintenance(acme)), name)


async def test_changing_the_endpoint_url_notifies_replicas(
    wakes: Wakes, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await job(connection, "acme", BACKING_OFF)
    assert await wakes(changes.change(acme, name, changes.EndpointFields(NEW_URL)), name)


async def test_resending_a_job_notifies_replicas(wakes: Wakes, acme: TenantScope, connection: Connection) -> None:
    name = await create_endpoint(acme)
    assert await wakes(resending.resend(acme, await job(connection, "acme", DEAD)), name)


async def test_resending_all_dead_jobs_notifies_replicas(
    wakes: Wakes, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await job(connection, "acme", DEAD)
    assert await wakes(resending.resend_dead(acme, name, since=timedelta(hours=1)), name)
