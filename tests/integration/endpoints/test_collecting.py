"""An endpoint that the relay disabled keeps queuing new jobs until `collects_until`.

If a job misses an endpoint because it is disabled, `relay job show` identifies that endpoint.
"""

import pytest

from relay.operator.endpoints import administration, changes, viewing
from relay.operator.endpoints.catalog import sync_catalog
from relay.operator.jobs.single import Jobs
from tests.support.endpoints.rows import create_endpoint, job, with_policy
from tests.support.queries import value
from tests.support.schema.rows import subscribe

GONE = "UPDATE outbox.endpoint SET state = 'disabled', state_by = 'relay', state_why = 'it has answered 410 Gone'"
TIME_IS_UP = "UPDATE outbox.endpoint SET collects_until = now()"


@pytest.fixture
async def name(acme):
    await sync_catalog(acme.database, with_policy(acme, collect_disabled_s=3600).policy, generation=0, actor="test")
    return await create_endpoint(acme, topics=["order.paid"])


async def is_collected(connection):
    return (
        await value(connection, "SELECT status FROM outbox.job WHERE id = %s", await job(connection, "acme"))
        == "pending"
    )


async def why(scope, job_id):
    [shown] = await Jobs(scope.database, actor="Ada").show(str(job_id), by_key=False, attempt_limits={}, content=False)
    return shown.why


async def test_auto_disabled_endpoint_keeps_queuing_new_jobs_only_for_a_limited_time(acme, name, connection):
    await connection.execute(GONE)
    assert await is_collected(connection)
    assert "it queues new jobs until 20" in (await viewing.show(acme, name, with_url=False)).why
    await connection.execute(TIME_IS_UP)
    assert not await is_collected(connection)
    ended = await viewing.show(acme, name, with_url=False)
    assert "it receives no new jobs" in ended.why
    assert (await changes.resume(acme, name)).missed_from == ended.collects_until


async def test_endpoint_disabled_by_its_tenant_queues_no_jobs(acme, name, connection):
    await changes.change(acme, name, changes.EndpointFields(), state="disabled")
    assert not await is_collected(connection)


async def test_operator_disable_stops_an_auto_disabled_endpoint_from_queuing_jobs(acme, name, connection):
    await connection.execute(GONE)
    await administration.disable(acme, name)
    assert not await is_collected(connection)


async def test_job_explanation_cites_the_disabled_endpoint_even_after_it_is_enabled_again(acme, name, connection):
    await connection.execute(GONE)
    await connection.execute(TIME_IS_UP)
    missed, unwanted = await job(connection, "acme"), await job(connection, "acme", topic="invoice.sent")
    cause = f"no subscriber, because endpoint {name} (http://127.0.0.1:9) was disabled"
    assert (await why(acme, missed)).endswith(cause)
    await changes.resume(acme, name)
    assert (await why(acme, missed)).endswith(cause)
    assert (await why(acme, unwanted)).endswith("none of the tenant's endpoints subscribed to it")


async def test_job_for_another_subscriber_mentions_the_disabled_endpoint_that_got_no_copy(acme, name, connection):
    await subscribe(connection, "billing", "*")
    before = await job(connection, "acme")
    await administration.disable(acme, name)
    assert (await why(acme, await job(connection, "acme"))).endswith("was disabled and did not receive a copy")
    assert "disabled" not in await why(acme, before)
