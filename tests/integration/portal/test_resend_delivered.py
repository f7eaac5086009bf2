"""The portal page that previews and resends a time range of delivered events."""

import html
import re
from pathlib import Path
from typing import get_args

import pytest

from relay.maintenance.deletion import prune_jobs
from relay.operator.endpoints import resending, resending_delivered
from relay.operator.endpoints.resend_warnings import WarningCode
from relay.web.portal import templating
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import DEAD, DONE, create_endpoint, deliver_pending, delivered_ago, job
from tests.support.queries import value
from tests.support.web.forms import hidden_fields
from tests.support.web.portal import text

QUEUED = "SELECT count(*) FROM outbox.job WHERE status = 'pending'"
USE_QUOTA = "INSERT INTO outbox.tenant_allowance VALUES ('acme', 'resend', %s, now() + interval '30 min')"


@pytest.fixture
async def path(acme, connection):
    """The page of an endpoint with an event from 2020, and three events from the last six hours."""
    name = await create_endpoint(acme)
    await job(connection, "acme", {**DONE, "created_at": "'2020-02-03 04:05Z'", "finished_at": "'2020-02-03 04:06Z'"})
    await job(connection, "acme", delivered_ago("5 h"))
    await job(connection, "acme", delivered_ago("3 h"))
    await job(connection, "acme", DONE, topic="invoice.sent")
    return f"/endpoints/{name}/resend/delivered"


async def preview_and_resend(customer, path):
    return await customer.post(path, hidden_fields(await customer.get(f"{path}?since=6h")))


async def test_preview_shows_the_count_and_the_history(customer, path, connection):
    page = await customer.read(f"{path}?since=6h")
    assert re.search(r"Selected\s*3 events.*Delivered events kept\s*All", page)
    assert "old data can arrive last" not in page
    assert await value(connection, QUEUED) == 0


@pytest.mark.parametrize(("query", "warns"), [("since=6h", False), ("since=2020-01-01", True)])
async def test_preview_warns_only_if_the_range_starts_before_the_complete_history(customer, acme, path, query, warns):
    await prune_jobs(acme.database, 86_400, limit=10)
    page = await customer.read(f"{path}?{query}")
    assert re.search(r"Delivered events kept\s*Since 2020-02-03 04:06:01", page)
    assert ("starts before the complete history" in page) == warns


def test_every_warning_code_has_a_text():
    template = (Path(templating.__file__).with_name("templates") / "resend_delivered.html").read_text()
    assert set(re.findall(r'if code == "(\w+)"', template)) == set(get_args(WarningCode))


async def test_customer_stops_a_resend_after_a_confirmation(customer, path, connection):
    await preview_and_resend(customer, path)
    stop = path.replace("/delivered", "/stop")
    assert "still get their remaining events" in await customer.read(stop)
    assert await value(connection, QUEUED) == 3
    assert "3 events will not be sent again" in text(await customer.post(stop, {}))
    assert await value(connection, QUEUED) == 0


@pytest.mark.usefixtures("path")
@pytest.mark.parametrize(("verb", "count"), [("refusal", 1), ("stop resend", 0)])
async def test_event_list_shows_a_refused_resend(customer, connection, verb, count):
    await connection.execute("UPDATE outbox.job SET redrive = true")
    await connection.execute("INSERT INTO outbox.operation (actor, verb, job_id) VALUES ('one', %s, 2)", [verb])
    assert (await customer.read("/events")).count("resend refused") == count


async def test_resend_tab_continues_an_unfinished_resend_until_it_is_finished(customer, path, connection, empty_log):
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - 2])
    await preview_and_resend(customer, path)
    await empty_log()
    await deliver_pending(connection)
    await connection.execute("UPDATE outbox.tenant_allowance SET ends_at = now()")
    tab = path.removesuffix("/delivered")
    [query] = re.findall(r'(\?[^"]*)">Continue the resend', (await customer.get(tab)).text)
    page = await customer.post(path, hidden_fields(await customer.get(path + html.unescape(query))))
    assert "1 event will be sent again" in text(page)
    assert "Continue the resend" not in await customer.read(tab)


@pytest.mark.parametrize("is_delivered", [False, True])
async def test_stopped_resend_cannot_be_continued(customer, path, connection, is_delivered):
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - 2])
    await preview_and_resend(customer, path)
    if is_delivered:
        await deliver_pending(connection)
    await customer.post(path.replace("/delivered", "/stop"), {})
    assert "Continue the resend" not in await customer.read(path.removesuffix("/delivered"))


async def test_empty_preview_of_a_paused_endpoint_offers_to_resume(customer, path):
    page = await customer.submit(path.replace("resend/delivered", "pause"), {"resend": "since=2h&until=1h"})
    assert re.search("No delivered events match.*Resume", text(page))


async def test_dismissing_an_unfinished_resend_keeps_its_queued_events(customer, path, connection):
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - 2])
    await preview_and_resend(customer, path)
    page = text(await customer.submit(path.replace("/delivered", "/stop"), {"dismiss": "1"}))
    assert ("was dismissed" in page, "Continue the resend" in page) == (True, False)
    assert await value(connection, QUEUED) == 2


@pytest.mark.parametrize(("fields", "state"), [({}, "paused"), ({"force": "1"}, "active")])
async def test_resuming_before_the_resend_is_finished_needs_consent(customer, path, connection, fields, state):
    endpoint = path.removesuffix("/resend/delivered")
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - 2])
    await customer.post(f"{endpoint}/pause")
    assert "Keep the endpoint paused" in text(await preview_and_resend(customer, path))
    await customer.post(f"{endpoint}/enable", fields)
    assert await value(connection, "SELECT state FROM outbox.endpoint") == state


@pytest.mark.parametrize(
    ("query", "warns"), [("since=6h", True), ("since=6h&until=1h", False), ("topic=invoice.sent", False)]
)
async def test_preview_reports_the_failed_events_in_its_range(customer, path, connection, query, warns):
    await job(connection, "acme", DEAD)
    page = await customer.read(f"{path}?{query}")
    assert bool(re.search(r"Failed, not included\s*1 event.*never delivered", page)) == warns


@pytest.mark.parametrize(("remaining", "warns"), [(2, True), (3, False)])
async def test_preview_warns_if_the_selection_exceeds_the_remaining_limit(customer, path, connection, remaining, warns):
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - remaining])
    page = await customer.read(f"{path}?since=6h")
    assert (f"exceeds your remaining hourly limit of {remaining} events" in page) == warns


async def test_preview_of_a_large_history_shows_a_lower_bound(customer, path, monkeypatch):
    monkeypatch.setattr(resending_delivered, "SCAN_SIZE", 1)
    monkeypatch.setattr(resending_delivered, "MAX_BATCHES", 2)
    assert "At least 2 events" in await customer.read(f"{path}?since=6h")


async def test_one_confirmation_resends_the_previewed_selection_in_batches(customer, path, connection, monkeypatch):
    monkeypatch.setattr(resending, "MAX_JOBS", 1)
    page = await customer.post(path, hidden_fields(await customer.get(f"{path}?topic=order.paid")))
    assert "2 events will be sent again" in text(page)
    assert await value(connection, QUEUED) == 2


async def test_resend_keeps_its_position_while_the_hourly_limit_is_reached(customer, path, connection):
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - 2])
    page = await preview_and_resend(customer, path)
    assert re.search(r"2 events will be sent again.*Selected\s*1 event.*limit of 0 events", text(page))
    page = await customer.post(path, hidden_fields(page))
    await connection.execute("UPDATE outbox.tenant_allowance SET ends_at = now()")
    await deliver_pending(connection)
    assert "1 event will be sent again" in text(await customer.post(path, hidden_fields(page)))


@pytest.mark.parametrize("query", ["", "?since=6h", "?since=6h&edit=1"])
async def test_page_has_either_range_fields_or_a_confirmation(customer, path, query):
    page = await customer.get(path + query)
    assert ('type="datetime-local"' in page.text) != ("since" in hidden_fields(page))


@pytest.mark.parametrize(
    ("query", "shown"),
    [
        ("since=2020-01-01T08:00", "From 2020-01-01 08:00:00Z Until The latest event Topic All topics"),
        (
            "since=2020-01-01T08:00&until=2020-03-01T09:30&topic=order.paid",
            "From 2020-01-01 08:00:00Z Until 2020-03-01 09:30:59Z Topic order.paid",
        ),
        ("since=6h&until=1h", "From 6 h ago Until 1 h ago Topic All topics"),
    ],
)
async def test_preview_and_result_show_the_range(customer, path, query, shown):
    preview = await customer.get(f"{path}?{query}")
    result = await customer.post(path, hidden_fields(preview))
    assert "will be sent again" in text(result)
    for page in (preview, result):
        assert shown.replace(" ", "") in text(page).replace(" ", "")


async def test_confirmation_submitted_twice_resends_once(customer, path, connection, empty_log):
    await empty_log()
    form = hidden_fields(await customer.get(f"{path}?since=6h"))
    await customer.post(path, form)
    await empty_log()
    await deliver_pending(connection)
    page = await customer.post(path, form)
    assert await value(connection, QUEUED) == 0
    assert "a resend was already started" in text(page)
    assert "3 events will be sent again" in text(await customer.post(path, hidden_fields(page)))


async def test_emptying_the_audit_log_does_not_outdate_a_preview(customer, path, empty_log):
    form = hidden_fields(await customer.get(f"{path}?since=6h"))
    await empty_log()
    assert (await customer.post(path, form)).status_code == 200


async def test_change_of_the_endpoint_outdates_a_preview(customer, path, connection):
    form = hidden_fields(await customer.get(f"{path}?since=6h"))
    await connection.execute("SELECT outbox.change_endpoint('acme', name, topics => '{order.*}') FROM outbox.endpoint")
    assert (await customer.post(path, form)).status_code == 409


async def test_resend_to_another_endpoint_does_not_outdate_a_preview(acme, customer, path, connection):
    other = await create_endpoint(acme)
    await connection.execute("INSERT INTO outbox.job (tenant, topic, payload) VALUES ('acme', 'order.paid', '{}')")
    await deliver_pending(connection)
    form = hidden_fields(await customer.get(f"{path}?since=6h"))
    assert "1 event will be" in text(await preview_and_resend(customer, f"/endpoints/{other}/resend/delivered"))
    assert "4 events will be sent again" in text(await customer.post(path, form))


async def test_form_without_a_preview_resends_nothing(customer, path, connection):
    page = await customer.post(path, {"since": "6h"})
    assert (page.status_code, await value(connection, QUEUED)) == (409, 0)


@pytest.mark.parametrize(
    ("since", "until", "message"),
    [
        ("last night", "2020-01-01T08:00", "Enter a time such as"),
        ("2020-01-01T08:00", "soon", "Enter a time such as"),
        ("2020-01-02T08:00", "2020-01-01T08:00", "the range ends before it begins"),
    ],
)
async def test_invalid_range_shows_the_form_again_with_the_message(customer, path, since, until, message):
    page = await customer.get(f"{path}?since={since}&until={until}")
    assert (page.status_code, message in text(page)) == (400, True)
    assert re.findall(r'name="(?:since|until)" value="([^"]*)"', page.text) == [since, until]


async def test_warning_that_arises_after_the_preview_is_shown_before_resending(customer, acme, path, connection):
    form = hidden_fields(await customer.get(f"{path}?since=2020-01-01"))
    await prune_jobs(acme.database, 86_400, limit=10)
    page = await customer.post(path, form)
    assert await value(connection, QUEUED) == 0
    assert re.search("new warning.*starts before the complete history", text(page))
    assert "3 events will be sent again" in text(await customer.post(path, hidden_fields(page)))


@pytest.fixture
async def refunded(acme, connection):
    """The page of an endpoint whose two orders each have a second event with another topic."""
    name = await create_endpoint(acme)
    for topic in ("order.paid", "invoice.sent"):
        for key in ("order-1", "order-2"):
            await job(connection, "acme", DONE, entity_key=key, topic=topic)
    return f"/endpoints/{name}/resend/delivered"


@pytest.mark.parametrize(("choice", "queued"), [({}, 0), ({"force": "1"}, 2), ({"with_later": "1"}, 4)])
async def test_later_events_outside_the_topic_are_resent_only_as_chosen(customer, refunded, connection, choice, queued):
    page = await customer.get(f"{refunded}?topic=order.paid")
    assert re.search(r"Later events\s*2 events.*Resend 4 events", text(page))
    await customer.post(refunded, {**hidden_fields(page), **choice})
    assert await value(connection, QUEUED) == queued


@pytest.mark.parametrize(("choice", "queued"), [("force", 2), ("with_later", 4)])
async def test_choice_still_applies_after_the_hourly_limit(customer, refunded, connection, choice, queued):
    await connection.execute(USE_QUOTA, [POLICY.resends_per_hour - 1])
    await customer.post(refunded, {**hidden_fields(await customer.get(f"{refunded}?topic=order.paid")), choice: "1"})
    await connection.execute("UPDATE outbox.tenant_allowance SET ends_at = now()")
    tab = await customer.get(refunded.removesuffix("/delivered"))
    [query] = re.findall(r'(\?[^"]*)">Continue the resend', tab.text)
    await customer.post(refunded, hidden_fields(await customer.get(refunded + html.unescape(query))))
    assert await value(connection, QUEUED) == queued


@pytest.mark.usefixtures("refunded")
@pytest.mark.parametrize(("choice", "queued"), [("force", 1), ("with_later", 2)])
async def test_single_event_with_a_later_event_is_resent_only_as_chosen(customer, connection, choice, queued):
    event = re.findall(r'(/events/[\w-]+)"', (await customer.get("/events?topic=order.paid")).text)[0]
    assert "Resend 2 events" in text(await customer.post(f"{event}/resend", {}))
    assert await value(connection, QUEUED) == 0
    await customer.post(f"{event}/resend", {choice: "1"})
    assert await value(connection, QUEUED) == queued
