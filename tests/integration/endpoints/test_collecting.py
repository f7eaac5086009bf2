"""An endpoint that the relay has disabled collects its jobs for a time. After it, a job's page names the endpoint."""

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


async def test_only_the_time_after_collecting_counts_as_missed(acme, name, connection):
    await connection.execute(GONE)
    assert await is_collected(connection)
    assert "it queues new jobs until 20" in (await viewing.show(acme, name, with_url=False)).why
    await connection.execute(TIME_IS_UP)
    assert not await is_collected(connection)
    ended = await viewing.show(acme, name, with_url=False)
    assert "it receives no new jobs" in ended.why
    assert (await changes.resume(acme, name)).missed_from == ended.collects_until


async def test_an_endpoint_that_its_tenant_has_disabled_collects_nothing(acme, name, connection):
    await changes.change(acme, name, changes.EndpointFields(), state="disabled")
    assert not await is_collected(connection)


async def test_the_operators_disabling_ends_the_collecting(acme, name, connection):
    await connection.execute(GONE)
    await administration.disable(acme, name)
    assert not await is_collected(connection)


async def test_a_job_names_the_disabled_endpoint_also_after_it_is_enabled(acme, name, connection):
    await connection.execute(GONE)
    await connection.execute(TIME_IS_UP)
    missed, unwanted = await job(connection, "acme"), await job(connection, "acme", topic="invoice.sent")
    cause = f"no subscriber, because endpoint {name} (http://127.0.0.1:9) was disabled"
    assert (await why(acme, missed)).endswith(cause)
    await changes.resume(acme, name)
    assert (await why(acme, missed)).endswith(cause)
    assert (await why(acme, unwanted)).endswith("none of the tenant's endpoints subscribed to it")


async def test_the_job_of_another_subscriber_names_the_endpoint_that_got_no_copy(acme, name, connection):
    await subscribe(connection, "billing", "*")
    before = await job(connection, "acme")
    await administration.disable(acme, name)
    assert (await why(acme, await job(connection, "acme"))).endswith("was disabled and did not receive a copy")
    assert "disabled" not in await why(acme, before)
