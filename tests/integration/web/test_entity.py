"""The entity timeline page, the history on a job's page, and the "Retry now" button."""

import html
import re

import pytest

from relay.database.statements import SQL
from relay.operator.timeline import entity, loader
from relay.web.admin import entity as entity_page
from relay.web.ui.submission import FORM_TOKEN
from tests.integration.web.pages import buttons, remedies
from tests.support.queries import column, one
from tests.support.web.dashboard import TOKENS, form_token
from tests.support.web.forms import hidden_fields
from tests.support.web.incident import TRACE_ID, record_incident

pytestmark = pytest.mark.usefixtures("_replica_heartbeats")

PAGE = "/admin/entity?key=order-42"
_OTHERS = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, attempts, claims, finished_at)
SELECT 'search', 'order.paid', %s, '{}', 'done', false, 1, 1, now() FROM generate_series(1, %s)
"""
_LATE_COPY = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, attempts, claims, created_at,
                        finished_at)
SELECT destination, topic, entity_key, payload, status, holds_lane, 1, 1, created_at, run_at
  FROM outbox.job WHERE id = %s
RETURNING id
"""
_SCHEDULED = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, run_at)
VALUES ('billing', 'order.review', 'order-42', '{}', now() + interval '1 h')
"""


async def read(browser, path):
    return (await browser.get(html.unescape(path))).raise_for_status().text


def words(page):
    return " ".join(html.unescape(re.sub(r"<[^>]+>", "", page)).split())


def rows(page):
    return sorted(map(int, re.findall(r'class="name" href="/admin/jobs/(\d+)"', page)))


def link(page, relation):
    return next(iter(re.findall(rf'rel="{relation}" href="([^"]+)"', page)), None)


async def test_entity_page_explains_failures_and_the_delays_they_caused(viewer, connection):
    ids = await record_incident(connection, repaired=True)
    page = await read(viewer, PAGE)
    assert rows(page) == [*range(1, 9)]
    assert (
        "order.paid for billing failed 14 times (500 Internal Server Error). Delivered after 6 min 47 s. "
        "Delayed 2 later jobs."
    ) in words(page)
    assert f"6 min 38 s: waited for job {ids['order.paid']} (order.paid)" in words(page)
    assert "1 min 30 s: destination paused: their maintenance" in words(page)
    assert len(re.findall(r'class="mark failed[^>]*><title>request', page)) == 14


async def test_timeline_draws_the_next_request_and_the_timer_to_the_right_of_the_current_time(viewer, connection):
    await record_incident(connection, repaired=False)
    page = await read(viewer, PAGE)
    now, following, timer = (
        float(re.findall(rf'class="{kind}" x1?="([\d.]+)%', page)[0]) for kind in ("now", "mark next", "mark timer")
    )
    assert now < following < timer
    assert "<title>early try at " in page
    assert ("planned attempt" in words(page), "uncounted" in words(page)) == (False, False)


async def test_job_page_leads_with_the_failures_the_next_retry_and_when_the_relay_gives_up(viewer, connection):
    ids = await record_incident(connection, repaired=False)
    page = words(await read(viewer, f"/admin/jobs/{ids['order.paid']}"))
    assert re.search(
        r"Failed \d+ times\. Next retry in [^.]+\. The relay gives up in [^.]+ at the earliest\. Block", page
    )


async def test_search_box_and_entity_keys_in_lists_link_to_the_entity_page(viewer, connection):
    ids = await record_incident(connection, repaired=False)
    await connection.execute("SELECT outbox.schedule('t', 'a', '2222-02-02', '{}', entity_key => 'only a timer')")
    assert (await viewer.get("/admin/jobs?q=order-42")).headers["location"] == PAGE
    assert (await viewer.get("/admin/jobs?q=only a timer")).headers["location"] == "/admin/entity?key=only+a+timer"
    for path in ("/", "/jobs", "/attempts", f"/jobs/{ids['order.paid']}"):
        assert f'href="{PAGE}&amp;job={ids["order.paid"]}"' in await read(viewer, f"/admin{path}"), path


async def test_partial_job_search_shows_its_progress_and_keeps_results_when_continued(viewer, connection):
    await connection.execute("DROP INDEX outbox.job_entity")
    await record_incident(connection, repaired=True)
    await connection.execute(_OTHERS, (None, 10_000))
    await connection.execute(_OTHERS, ("order-42", 1))
    first = await read(viewer, PAGE)
    assert (rows(first), "Finished jobs were searched back to" in first) == ([10_010], True)
    assert rows(await read(viewer, f"{PAGE}&job=3")) == [*range(1, 9), 10_010]
    last = await read(viewer, link(first, "next"))
    assert (rows(last), link(last, "next")) == ([*range(1, 9), 10_010], None)


async def test_partial_timer_search_shows_its_progress_and_keeps_results_when_continued(
    viewer, connection, monkeypatch
):
    monkeypatch.setattr(entity, "TIMERS_CAP", 2)
    await connection.execute(
        "SELECT outbox.schedule('t' || n, 'a', '2222-02-02', '{}', CASE WHEN n IN (1, 5) THEN 'order-42' END)"
        " FROM generate_series(1, 5) n"
    )
    first = await read(viewer, PAGE)
    assert (first.count('class="mark timer"'), "2 timers of all entities were searched" in first) == (1, True)
    last = await read(viewer, link(first, "next"))
    assert (last.count('class="mark timer"'), link(last, "next")) == (2, None)


async def test_entity_page_at_its_job_limit_links_to_earlier_jobs(viewer, connection, monkeypatch):
    monkeypatch.setattr(entity_page, "MAX_JOBS", 3)
    await connection.execute(_OTHERS, ("order-42", 5))
    first = await read(viewer, PAGE)
    assert (rows(first), rows(await read(viewer, link(first, "prev")))) == ([3, 4, 5], [1, 2])


async def test_continuing_a_timer_search_keeps_older_waiting_jobs_on_a_page_at_its_job_limit(
    viewer, connection, monkeypatch
):
    monkeypatch.setattr(entity_page, "MAX_JOBS", 2)
    monkeypatch.setattr(entity, "TIMERS_CAP", 1)
    await connection.execute(_SCHEDULED)
    await connection.execute(_OTHERS, ("order-42", 3))
    await connection.execute("SELECT outbox.schedule('t', 'a', '2222-02-02', '{}')")
    first = await read(viewer, PAGE)
    assert (rows(first), rows(await read(viewer, link(first, "next")))) == ([1, 3, 4], [1, 3, 4])


@pytest.mark.parametrize("query", ["", "key=a%00", "key=a&job=x", "key=a&search=x", "key=a&search=e30"])
async def test_entity_page_rejects_an_invalid_query_string(viewer, query):
    assert (await viewer.get(f"/admin/entity?{query}")).status_code == 400


async def test_blocking_job_is_found_by_finish_time_when_beyond_the_id_scan_limit(viewer, connection, monkeypatch):
    await connection.execute("DROP INDEX outbox.job_entity")
    monkeypatch.setattr(loader, "EARLIER_CAP", 2)
    ids = await record_incident(connection, repaired=True)
    shown = await viewer.get(
        f"/admin/api/v1/jobs/{ids['ticket.issued']}", headers={"Authorization": f"Bearer {TOKENS['viewer']}"}
    )
    assert shown.json()["shown"]["why"].endswith(
        f"took 6 min 38 s; delay: waited for job {ids['order.paid']} (order.paid)"
    )


async def test_entity_index_finds_a_blocking_job_that_bounded_scans_miss(viewer, connection, monkeypatch):
    monkeypatch.setattr(loader, "EARLIER_CAP", 6)
    ids = await record_incident(connection, repaired=True)
    # Without the index, two bounded scans (by id and by finish time) look for the blocking job. These rows fill both
    # scans, so that neither reaches the order.paid job.
    await connection.execute(_OTHERS, (None, 6))
    await connection.execute(
        "UPDATE outbox.job SET finished_at = (SELECT run_at FROM outbox.job WHERE id = %s) WHERE entity_key IS NULL",
        (ids["ticket.issued"],),
    )
    [late] = await column(connection, _LATE_COPY, ids["ticket.issued"])
    assert f"waited for job {ids['order.paid']} (order.paid)" in words(await read(viewer, f"/admin/jobs/{late}"))
    await connection.execute("DROP INDEX outbox.job_entity")
    assert "waited to be sent" in await read(viewer, f"/admin/jobs/{late}")


async def test_job_history_groups_failures_and_numbers_only_counted_attempts(viewer, connection):
    ids = await record_incident(connection, repaired=True)
    page = await read(viewer, f"/admin/jobs/{ids['order.paid']}")
    assert re.search(r"204 Succeeded .* 500 Internal Server Error, 14 times .* Show all 15 requests", words(page))
    attempts = re.findall(r'data-label="Attempt"[^>]*><div>([^<]+)<', page)[::-1]
    counted = {request: int(attempt) for request, attempt in enumerate(attempts, 1) if attempt != "Not counted"}
    assert counted == {1: 1, 2: 2, 4: 3, 9: 4, 15: 5}
    assert (page.count(TRACE_ID), page.count("payments_2027"), "claim" in page) == (1, 1, False)


async def test_job_list_shows_the_last_error_delivery_time_and_blocking_job(viewer, connection):
    await record_incident(connection, repaired=False)
    listed = words(await read(viewer, "/admin/jobs?entity=order-42"))
    assert '3 Retrying order.paid order-42 billing 500 · relation "payments_2027" does not exist' in listed
    assert "5 Done order.paid order-42 shipping 204 · delivered in 1 min 30 s" in listed
    assert "6 Blocked ticket.issued order-42 billing Waiting for job 3" in listed


async def test_failing_topic_problem_shows_job_counts_and_a_button_to_retry_the_topic(admin, connection):
    await record_incident(connection, repaired=False, others=7)
    assert ">order.paid is failing: 16 jobs waiting across 8 entities</a></h3>" in await read(admin, "/admin/")
    [button] = buttons(await remedies(admin))
    assert button == "/admin/destinations/billing/send?topic=order.paid"
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 h' WHERE status = 'pending'")
    await connection.execute("UPDATE outbox.job SET topic = 'order.refunded' WHERE id = 3")
    preview = await admin.get(button)
    assert "7 failed jobs with topic order.paid would become due immediately" in preview.text
    sent = await admin.post(button.split("?")[0], data=hidden_fields(preview))
    assert sent.status_code == 303
    assert await column(connection, "SELECT id FROM outbox.job WHERE run_at > now() AND status = 'pending'") == [3]
    assert await column(connection, "SELECT name FROM outbox.destination WHERE resumed_at IS NOT NULL") == ["billing"]


async def test_retry_now_button_for_a_topic_without_jobs_does_not_retry_other_topics(admin, connection):
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 min' WHERE status = 'pending'")
    path = "/admin/destinations/billing/send"
    await admin.post(path, data=hidden_fields(await admin.get(f"{path}?topic=order.refunded")))
    assert await column(connection, "SELECT id FROM outbox.job WHERE run_at <= now() AND status = 'pending'") == []


async def test_entity_page_shows_no_next_retry_while_the_destination_is_paused(viewer, connection):
    await record_incident(connection, repaired=False)
    assert "Next retry in" in words(await read(viewer, PAGE))
    await connection.execute("UPDATE outbox.destination SET paused_at = now(), paused_why = 'audit'")
    page = words(await read(viewer, PAGE))
    assert "Next retry in" not in page
    assert "Destination paused" in page
    assert "next: after the pause, and not before" in page


async def test_entity_page_shows_that_a_scheduled_job_also_waits_for_earlier_jobs(viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute(_SCHEDULED)
    assert "next: after its entity's earlier jobs, and not before" in words(await read(viewer, PAGE))


async def test_retry_now_button_returns_409_for_a_paused_destination_and_does_not_resume_it(admin, connection):
    await record_incident(connection, repaired=False)
    token = form_token(await admin.get("/admin/destinations/billing/send"))
    await connection.execute("UPDATE outbox.destination SET paused_at = now(), paused_why = 'audit'")
    assert (await admin.post("/admin/destinations/billing/send", data={FORM_TOKEN: token})).status_code == 409
    assert await one(connection, "SELECT count(paused_at), count(resumed_at) FROM outbox.destination") == (3, 0)


_EARLY_TRY_DUE = "UPDATE outbox.job SET run_at = now(), planned_at = now() + interval '1 h' WHERE id = 3"


async def test_retry_now_button_can_reset_the_attempts_of_a_job_already_due_for_an_early_retry(admin, connection):
    await record_incident(connection, repaired=False)
    await connection.execute(_EARLY_TRY_DUE)
    path = "/admin/destinations/billing/send"
    await admin.post(path, data=hidden_fields(await admin.get(path)) | {"reset_attempts": "1"})
    assert await column(connection, "SELECT attempts FROM outbox.job WHERE id = 3") == [0]


async def test_job_page_has_a_retry_link_even_if_an_early_retry_is_already_due(admin, connection):
    await record_incident(connection, repaired=False)
    await connection.execute(_EARLY_TRY_DUE)
    assert "/admin/jobs/retry?id=3" in await read(admin, "/admin/jobs/3")


async def test_job_redriven_after_expiry_is_shown_as_delivered_late(admin, connection):
    await connection.execute(_OTHERS, ["order-42", 1])
    await connection.execute(
        """UPDATE outbox.job SET status = 'discarded', discard_reason = 'expired', attempts = 0,
                  created_at = now() - interval '3 h', finished_at = now() - interval '150 min'"""
    )
    await connection.execute(SQL["redrive"], {"ids": [1], "force": True, "actor": "ada", "why": None})
    await connection.execute("UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = run_at")
    page = words(await read(admin, PAGE))
    assert "1 job: 1 delivered late" in page
    assert "2 h 30 min: discarded (expired) until redriven by ada" in page
