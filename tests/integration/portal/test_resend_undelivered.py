"""Undelivered events are resent only if no newer event has arrived, and a filter cannot silently drop a backlog."""

import re
from datetime import timedelta

import pytest

from relay.discards.store import DiscardStore
from relay.maintenance.deletion import prune_jobs
from relay.model.discard import Discard
from relay.operator.endpoints import filtered_jobs, quota, resending, viewing
from relay.operator.endpoints.changes import EndpointFields
from relay.operator.endpoints.editor import EndpointEditor
from tests.support.endpoints.rows import DEAD, DONE, create_endpoint, job, with_policy
from tests.support.queries import column
from tests.support.web.forms import form_fields
from tests.support.web.portal import event, text

DAY = timedelta(days=1)
FILTERED = {"status": "'discarded'", "discard_reason": "'filtered'", "holds_lane": "false", "finished_at": "now()"}
STATUSES = "SELECT status FROM outbox.job ORDER BY id"
TYPO = '{"path": "$.order_di", "eq": 7}'


def form_with(page, button):
    [form] = [form for form in page.text.split("<form")[1:] if button in form.partition("</form>")[0]]
    return dict(re.findall(r'name="(\w+)"[^>]* value="([^"]*)"', form.partition("</form>")[0]))


async def submit(customer, path, page, button):
    """Presses the button, and then "Continue" until the last batch. Returns the last page."""
    page = await customer.post(path, form_with(page, button))
    return await submit(customer, path, page, ">Continue<") if ">Continue<" in page.text else page


async def test_overtaken_events_of_every_batch_are_skipped_and_sent_with_one_more_click(
    acme, customer, connection, monkeypatch
):
    monkeypatch.setattr(resending, "MAX_JOBS", 2)
    tab = f"/endpoints/{await create_endpoint(acme)}/resend"
    for state, entity_key in ((DEAD, "a"), (DEAD, "b"), (DEAD, None), (DONE, "a")):
        await job(connection, "acme", state, entity_key=entity_key)
    page = await submit(customer, tab, await customer.get(tab), ">Resend failed events</button>")
    assert await column(connection, STATUSES) == ["dead", "pending", "pending", "done"]
    await customer.post(tab, form_with(page, "Send 1 older event anyway"))
    assert await column(connection, STATUSES) == ["pending", "pending", "pending", "done"]


async def test_single_overtaken_event_is_resent_only_after_a_confirmation(acme, customer, connection):
    await create_endpoint(acme)
    path = f"{event(await job(connection, 'acme', DEAD, entity_key='a'))}/resend"
    await job(connection, "acme", DONE, entity_key="a")
    asked = await customer.post(path)
    assert (asked.status_code, await column(connection, STATUSES)) == (409, ["dead", "done"])
    await customer.post(path, form_with(asked, "Send anyway"))
    assert await column(connection, STATUSES) == ["pending", "done"]


async def test_newer_event_that_is_being_resent_still_counts_as_delivered(acme, connection):
    name = await create_endpoint(acme)
    await job(connection, "acme", DEAD, entity_key="a")
    await resending.resend(acme, await job(connection, "acme", DONE, entity_key="a"))
    assert (await resending.resend_dead(acme, name, since=DAY)).skipped == 1


async def test_skipped_events_use_no_quota_and_the_cursor_stops_at_the_limit(acme, connection):
    name = await create_endpoint(acme)
    ids = [await job(connection, "acme", DEAD, entity_key=key) for key in "abcd"]
    for key in "ad":
        await job(connection, "acme", DONE, entity_key=key)
    limited = with_policy(acme, resends_per_hour=1)
    result = await resending.resend_dead(limited, name, since=DAY)
    assert (result.resent, result.skipped, result.cursor) == (1, 1, str(ids[1]))
    assert (await quota.remaining_resends(limited))[0] == 0


@pytest.mark.parametrize(("deleted", "skipped"), [("a", 1), ("b", 0)])
async def test_deleted_delivery_skips_only_the_failed_events_of_its_entity(acme, connection, deleted, skipped):
    name = await create_endpoint(acme)
    await job(connection, "acme", {**DEAD, "finished_at": "now() - interval '3 h'"}, entity_key="a")
    await job(connection, "acme", {**DONE, "finished_at": "now() - interval '2 h'"}, entity_key=deleted)
    assert (await prune_jobs(acme.database, 3_600, limit=10)).rows == 1
    result = await resending.resend_dead(acme, name, since=DAY)
    assert (result.resent, result.skipped) == (1 - skipped, skipped)


async def expire(scope, job_id, name, entity_key):
    store = DiscardStore(scope.database, on_discarded=lambda _: None)
    assert await store.discard([Discard(job_id, name, entity_key, "expired")]) == {job_id}


async def test_expired_dead_letter_stays_overtaken_after_retention_deletes_the_newer_event(acme, connection):
    name = await create_endpoint(acme)
    old = await job(connection, "acme", {**DEAD, "finished_at": "now() - interval '3 h'"}, entity_key="a")
    await job(connection, "acme", {**DONE, "finished_at": "now() - interval '2 h'"}, entity_key="a")
    await expire(acme, old, name, "a")
    assert (await prune_jobs(acme.database, 3_600, limit=10)).rows == 1
    with pytest.raises(resending.OvertakenError):
        await resending.resend(acme, old)


async def test_expired_dead_letter_stays_overtaken_by_deletions_from_before_the_upgrade(acme, connection):
    name = await create_endpoint(acme)
    died = {"created_at": "now() - interval '4 h'", "finished_at": "now() - interval '3 h'"}
    old = await job(connection, "acme", DEAD | died, entity_key="a")
    await connection.execute("INSERT INTO outbox.pruned_delivery VALUES (%s, now() - interval '2 h')", [name])
    await expire(acme, old, name, "a")
    with pytest.raises(resending.OvertakenError):
        await resending.resend(acme, old)


@pytest.mark.parametrize("state", [DEAD, FILTERED], ids=["dead", "filtered"])
async def test_job_that_may_have_been_unrouted_during_an_unrecorded_deletion_is_overtaken(acme, connection, state):
    name = await create_endpoint(acme)
    times = {"created_at": "now() - interval '4 h'", "finished_at": "now()"}
    old = await job(connection, "acme", state | times, entity_key="a")
    await connection.execute("INSERT INTO outbox.pruned_delivery VALUES (%s, now() - interval '2 h')", [name])
    with pytest.raises(resending.OvertakenError):
        await resending.resend(acme, old)


@pytest.mark.parametrize("state", [DEAD, FILTERED], ids=["dead", "filtered"])
async def test_job_from_before_the_upgrade_stays_overtaken_after_retention(acme, connection, state):
    await create_endpoint(acme)
    old = await job(connection, "acme", state | {"routed": "NULL", "finished_at": "now()"}, entity_key="a")
    await job(connection, "acme", {**DONE, "finished_at": "now() - interval '2 h'"}, entity_key="a")
    assert (await prune_jobs(acme.database, 3_600, limit=10)).rows == 1
    await connection.execute("DELETE FROM outbox.pruned_lane")  # 1.20.0 did not record deletions
    with pytest.raises(resending.OvertakenError):
        await resending.resend(acme, old)


async def test_job_created_after_the_last_unrecorded_deletion_can_be_resent(acme, connection):
    name = await create_endpoint(acme)
    old = await job(connection, "acme", FILTERED | {"created_at": "now() - interval '1 h'"}, entity_key="a")
    await connection.execute("INSERT INTO outbox.pruned_delivery VALUES (%s, now() - interval '2 h')", [name])
    assert (await resending.resend(acme, old)).status == "pending"


async def test_expired_dead_letter_without_a_newer_event_can_be_resent(acme, connection):
    name = await create_endpoint(acme)
    old = await job(connection, "acme", DEAD, entity_key="a")
    await expire(acme, old, name, "a")
    assert (await resending.resend(acme, old)).status == "pending"


async def test_filter_that_would_discard_waiting_events_is_saved_only_after_its_own_confirmation(
    acme, customer, connection
):
    name = await create_endpoint(acme)
    await job(connection, "acme")
    await job(connection, "acme", {"status": "'blocked'"}, entity_key="a")
    path = f"/endpoints/{name}/settings"
    asked = await customer.post(path, form_fields(await customer.get(path)) | {"filter": TYPO})
    assert (asked.status_code, "would discard 2 waiting events" in text(asked)) == (409, True)
    confirmed = form_fields(asked) | {"confirmed_filter": form_with(asked, "Save")["confirmed_filter"]}
    assert (await customer.post(path, confirmed | {"filter": TYPO.replace("7", "8")})).status_code == 409
    assert (await viewing.show(acme, name, with_url=False)).filter is None
    assert (await customer.post(path, confirmed)).status_code == 303


@pytest.mark.parametrize(("current", "new"), [(None, TYPO.replace("_di", "_id")), (TYPO, TYPO.replace("7", "8"))])
async def test_filter_that_discards_no_additional_event_needs_no_confirmation(acme, connection, current, new):
    name = await create_endpoint(acme, filter=current)
    await job(connection, "acme")
    assert (await EndpointEditor().change(acme, name, EndpointFields(filter=new))).filter_text == new


async def test_filter_needs_a_confirmation_if_the_backlog_is_too_large_to_check(acme, connection, monkeypatch):
    monkeypatch.setattr(filtered_jobs, "MAX_CHECKED_JOBS", 1)
    name = await create_endpoint(acme)
    for _ in range(2):
        await job(connection, "acme")
    with pytest.raises(filtered_jobs.FilterDiscardsError, match="too many to check"):
        await EndpointEditor().change(acme, name, EndpointFields(filter=TYPO.replace("_di", "_id")))


async def test_only_filtered_events_that_match_the_current_settings_are_resent(acme, customer, connection, monkeypatch):
    monkeypatch.setattr(resending, "SCAN_SIZE", 2)
    name = await create_endpoint(acme, filter=TYPO.replace("_di", "_id"))
    await job(connection, "acme", {**FILTERED, "payload": "'{}'"})
    await job(connection, "acme", {**FILTERED, "discard_reason": "'expired'"})
    await job(connection, "acme", FILTERED, topic="invoice.sent")
    for state, entity_key in ((FILTERED, "a"), (FILTERED, "b"), (DONE, "b")):
        await job(connection, "acme", state, entity_key=entity_key)
    await EndpointEditor().change(acme, name, EndpointFields(topics=["order.*"]))
    tab = f"/endpoints/{name}/resend"
    page = await submit(customer, tab, await customer.get(tab), "Resend filtered events")
    assert await column(connection, STATUSES) == ["discarded"] * 3 + ["pending", "discarded", "done"]
    await submit(customer, tab, page, "Send 1 older event anyway")
    assert await column(connection, STATUSES) == ["discarded"] * 3 + ["pending", "pending", "done"]
