"""The status information and recovery actions that the portal shows after failed deliveries."""

import re

import pytest

from relay.operator.endpoints import changes
from tests.integration.endpoints.failing import PROBING
from tests.support.endpoints.rows import BACKING_OFF, BLOCKING, DEAD, DONE, create_endpoint, job, record_failure
from tests.support.web.portal import event, text


async def offers_retry(customer, *paths):
    return ["Retry now" in await customer.read(path) for path in paths]


async def test_retry_now_button_is_offered_only_when_it_would_send_an_event_sooner(acme, customer, connection):
    name = await create_endpoint(acme)
    pages = (f"/endpoints/{name}", f"/endpoints/{name}/resend")
    first = event(await job(connection, "acme", BACKING_OFF, entity_key="a"))
    behind = event(await job(connection, "acme", {"status": "'blocked'"}, entity_key="a"))
    await job(connection, "acme", BLOCKING, entity_key="b")
    behind_dead = event(await job(connection, "acme", {"status": "'blocked'"}, entity_key="b"))
    assert await offers_retry(customer, *pages, first, behind, behind_dead) == [True, True, True, True, False]

    response = await customer.post(f"{first}/retry")
    assert "Retry requested" in await customer.read(response.headers["location"])
    assert await offers_retry(customer, *pages, first, behind) == [False] * 4

    await connection.execute(PROBING)
    assert await offers_retry(customer, *pages, first, behind_dead) == [True, True, True, False]
    await changes.pause(acme, name)
    assert await offers_retry(customer, *pages, first) == [False] * 3


async def test_resend_tab_counts_events_that_are_still_waiting_for_a_retry(acme, customer, connection):
    tab = f"/endpoints/{await create_endpoint(acme)}/resend"
    assert "still waiting" not in await customer.read(tab)
    await job(connection, "acme", BACKING_OFF)
    for page in (await customer.read(tab), text(await customer.post(tab, {"since": "1h"}))):
        assert "1 event is still waiting" in page
        assert not re.search("No event has failed|0 failed", page)


async def test_event_page_shows_the_remaining_attempts_and_the_retry_schedule(acme, customer, connection):
    await create_endpoint(acme)
    job_id = await job(connection, "acme", BACKING_OFF)
    await record_failure(connection, job_id)
    page = await customer.read(event(job_id))
    assert re.search("Attempts left ?9 of 12", page)
    assert "Minimum delays between attempts: 50 ms, 100 ms, 200 ms (9 times)." in page


async def test_event_page_numbers_requests_and_marks_those_not_counted_as_attempts(acme, customer, connection):
    await create_endpoint(acme)
    job_id = await job(connection, "acme", {**BACKING_OFF, "attempts": "2"})
    for claim, attempt in enumerate((1, 2, 2), 1):
        await record_failure(connection, job_id, claim=claim, attempt=attempt)
    page = await customer.read(event(job_id))
    assert re.findall(r"(\d) (Not counted|\d of 12) Failed", page) == [
        ("3", "2 of 12"),
        ("2", "Not counted"),
        ("1", "1 of 12"),
    ]
    assert "no longer stored" not in page


@pytest.mark.parametrize(("state", "is_first"), [(BACKING_OFF, True), (DONE, False)])
async def test_event_page_shows_the_error_response_above_the_payload_unless_delivered(
    acme, customer, connection, state, is_first
):
    await create_endpoint(acme)
    job_id = await job(connection, "acme", state)
    await record_failure(connection, job_id)
    await connection.execute("UPDATE outbox.attempt SET response = 'account is locked'")
    before, _ = (await customer.read(event(job_id))).split("account is locked")
    assert ("Payload" not in before) == is_first


async def test_event_page_mentions_requests_that_are_no_longer_stored(acme, customer, connection):
    await create_endpoint(acme)
    job_id = await job(connection, "acme", BACKING_OFF)
    await record_failure(connection, job_id, claim=3, attempt=3)
    assert "Up to 2 other requests are no longer stored" in await customer.read(event(job_id))


async def test_resent_event_page_still_lists_the_original_delivery(acme, customer, connection):
    await create_endpoint(acme)
    job_id = await job(connection, "acme", DONE)
    await customer.post(f"{event(job_id)}/resend")
    await connection.execute("UPDATE outbox.job SET attempts = 1, claims = claims + 1")
    await record_failure(connection, job_id, claim=4)
    assert re.search("2 1 of 12 Failed .* 1 3 of 12 Succeeded HTTP 204", await customer.read(event(job_id)))


async def test_home_and_endpoint_pages_show_recent_delivery_outcomes(acme, customer, connection):
    name = await create_endpoint(acme)
    for state in (DONE, DONE, DEAD, BACKING_OFF):
        await job(connection, "acme", state)
    for path in ("/", f"/endpoints/{name}"):
        assert "2 done 1 failed 1 retrying Last delivery " in await customer.read(path)


@pytest.mark.parametrize(("state", "status"), [(DEAD, "failed"), (BACKING_OFF, "waiting")])
async def test_status_filter_finds_an_undelivered_event_despite_many_newer_events(
    acme, customer, connection, state, status
):
    name = await create_endpoint(acme)
    hidden = event(await job(connection, "acme", state))
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(
            "INSERT INTO outbox.job (tenant, destination, topic, payload, status, holds_lane, finished_at) "
            "SELECT 'acme', %s, 'order.paid', '{}', 'done', false, now() FROM generate_series(1, 5100)",
            (name,),
        )
    assert hidden in (await customer.get(f"/events?endpoint={name}&status={status}")).text


async def test_resend_tab_offers_a_start_time_that_covers_old_failures(acme, customer, connection):
    tab = f"/endpoints/{await create_endpoint(acme)}/resend"
    await job(connection, "acme", {**DEAD, "finished_at": "now() - interval '6 d'"})
    [since] = re.findall(r'value="(\d{4}-[^"]+)"', (await customer.get(tab)).text)
    assert "1 event will be sent again" in text(await customer.post(tab, {"since": since}))
