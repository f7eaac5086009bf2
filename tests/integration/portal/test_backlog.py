"""What the portal shows during a healthy backlog and during an outage."""

from relay.operator.endpoints import viewing
from tests.support.endpoints.rows import BACKING_OFF, BLOCKING, create_endpoint, job, record_failure
from tests.support.web.portal import event

RUNNING = {
    "status": "'running'",
    "claims": "1",
    "attempts": "1",
    "locked_by": "'r1-0badcafe'",
    "locked_until": "now() + interval '1 min'",
}


async def test_events_behind_a_running_event_are_shown_as_queued(acme, customer, connection):
    name = await create_endpoint(acme)
    for state in (RUNNING, {"status": "'blocked'"}):
        await job(connection, "acme", state, entity_key="order-1")
    page = await customer.read(f"/endpoints/{name}")
    assert ("Queued events are being sent" in page, "order-1 Queued" in page, "Blocked" in page) == (True, True, False)
    assert "jobs are queued" in (await viewing.show(acme, name, with_url=False)).why


async def test_failed_tab_lists_the_retrying_events_and_the_backlog_of_an_outage(acme, customer, connection):
    await create_endpoint(acme, description="Shop")
    await record_failure(connection, await job(connection, "acme", BACKING_OFF, entity_key="order-1"))
    await job(connection, "acme", entity_key="order-2")
    await connection.execute("UPDATE outbox.endpoint SET failing_since = now(), failing_why = 'HTTP 503'")
    page = await customer.read("/events?status=failed")
    assert ("Shop has 2 events waiting" in page, "order-1" in page, "order-2" in page) == (True, True, False)
    assert "order-1" not in await customer.read("/events?status=failed&topic=order.shipped")


async def test_failing_endpoint_promises_no_retry_for_an_entity_behind_a_dead_letter(acme, customer, connection):
    name = await create_endpoint(acme)
    for state in (BLOCKING, {"status": "'blocked'"}):
        await job(connection, "acme", state, entity_key="order-1")
    await connection.execute("UPDATE outbox.endpoint SET failing_since = now(), failing_why = 'HTTP 503'")
    for path in ("/", f"/endpoints/{name}", f"/endpoints/{name}/resend", "/events?status=failed"):
        page = await customer.read(path)
        assert ("not sent until you resend or skip it" in page, "with the next event" in page) == (True, False)
    assert (await viewing.show(acme, name, with_url=False)).why.endswith("resend or skip it")


async def test_retry_in_the_same_lane_does_not_hide_a_dead_letter(acme, customer, connection):
    name = await create_endpoint(acme)
    *_, last = [await job(connection, "acme", state, entity_key="order-1") for state in (BACKING_OFF, BLOCKING, {})]
    assert "must be resent or skipped" in await customer.read(event(last))
    table = (await customer.read(f"/endpoints/{name}")).partition("Blocked entities")[2].partition("Recent events")[0]
    assert (table.count("order-1"), "Resend required" in table) == (1, True)
