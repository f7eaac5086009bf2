"""Response bodies, state labels and configured values on the dashboard."""

import re
from dataclasses import replace

import pytest

from tests.support.web.dashboard import TOKENS, form_token, log_in, site
from tests.support.web.incident import record_incident

pytestmark = pytest.mark.usefixtures("_replica_heartbeats")

JOB_PAGES = ("/jobs/3", "/jobs", "/entity?key=order-42", "/destinations/billing")
_STORE = "INSERT INTO outbox.response (job_id, delivered_at, body) VALUES (3, now(), '<i>task 399</i>')"


async def read(browser, path):
    return (await browser.get(f"/admin{path}")).raise_for_status().text


@pytest.mark.parametrize("delivered", [False, True], ids=["failed", "stored"])
async def test_responses_are_escaped_and_shown_only_to_roles_that_may_see_them(database, connection, delivered):
    await record_incident(connection, repaired=delivered)
    await connection.execute(_STORE if delivered else "UPDATE outbox.attempt SET response = '<i>task 399</i>'")
    async with site(database, viewer_payloads=False) as served, served.browser() as admin, served.browser() as viewer:
        await log_in(admin, TOKENS["admin"])
        await log_in(viewer, TOKENS["viewer"])
        for path in JOB_PAGES if delivered else (*JOB_PAGES, "/"):
            assert "&lt;i&gt;task 399" in await read(admin, path), path
            assert "task 399" not in await read(viewer, path), path


async def test_lists_show_the_escaped_text_of_an_error_page_and_the_job_page_shows_its_markup(viewer, connection):
    await record_incident(connection, repaired=False)
    body = b"<html><style>" + b"p {}" * 900 + b"</style><h1>No &lt;i&gt; here</h1>"
    await connection.execute("UPDATE outbox.attempt SET response = %s", [body])
    for path in (*JOB_PAGES[1:], "/"):
        assert "<samp>No &lt;i&gt; here</samp>" in await read(viewer, path), path
    assert "&lt;h1&gt;No &amp;lt;i&amp;gt; here" in await read(viewer, "/jobs/3")


async def test_invalid_byte_late_in_a_response_does_not_hide_the_excerpt(viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.attempt SET response = %s", [b'{"error": "Locked"}'.ljust(900) + b"\xe9"])
    assert "<samp>Locked</samp>" in await read(viewer, "/jobs")


async def test_job_page_starts_with_the_latest_response_and_states_the_error_once(viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.attempt SET response = 'account locked' WHERE claim = 14")
    page = await read(viewer, "/jobs/3")
    assert page.index("account locked") < page.index("Payload") < page.index("<details") < page.index("payments_2027")
    assert page.count("Internal Server Error") == 1


async def test_earlier_response_is_not_shown_as_the_latest(viewer, connection):
    await record_incident(connection, repaired=True)
    await connection.execute(_STORE)
    await connection.execute("UPDATE outbox.response SET delivered_at = now() - interval '1 d'")
    assert 'aria-label="Latest response"' not in await read(viewer, "/jobs/3")
    assert "<samp>" not in await read(viewer, "/jobs")


async def test_retrying_job_has_the_same_label_on_every_page(viewer, connection):
    await record_incident(connection, repaired=False)
    for path in (*JOB_PAGES, "/"):
        text = re.sub(r"<[^>]+>", " ", page := await read(viewer, path))
        assert '<span class="badge warn">Retrying<' in page, path
        assert re.findall(r"\b(?:backoff|jobs_failing|None|True|False)\b", text) == [], path


async def test_only_admins_get_the_timelines_retry_button(admin, viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 h' WHERE id = 3")
    for browser, ids in ((admin, ["3"]), (viewer, [])):
        assert re.findall(r"/jobs/retry\?id=(\d+)", await read(browser, "/entity?key=order-42")) == ids


async def test_retry_preview_and_result_pages_link_to_the_job(admin, connection):
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 h' WHERE id = 3")
    preview = await admin.get("/admin/jobs/retry?id=3")
    result = await admin.post("/admin/jobs/retry", data={"form_token": form_token(preview), "ids": "3"})
    assert re.findall(r'href="/admin/jobs/3">([^<]+)', preview.text + result.text) == ["Job 3", "Back", "View job 3"]
    assert ">Retried<" in await read(admin, "/jobs/3")


async def test_response_at_the_size_limit_is_marked_as_possibly_truncated(viewer, connection):
    await record_incident(connection, repaired=False)
    await connection.execute("UPDATE outbox.attempt SET response = %s WHERE claim = 14", [b"x" * 4096])
    assert (await read(viewer, "/jobs/3")).count("May be truncated") == 1


async def test_request_that_could_not_be_built_is_labeled_not_sent(viewer, connection):
    await record_incident(connection, repaired=False)
    detail = "`when` <i> `a b` 2020-01-02 03:04:05Z 2020-13-02 03:04:05Z"
    await connection.execute("UPDATE outbox.attempt SET status = NULL, error_class = 'path', detail = %s", [detail])
    page = await read(viewer, "/jobs/3")
    assert ">Not sent<" in page
    assert re.search(r"<code>when</code> &lt;i&gt; `a b` <time[^>]+>2 Jan 2020, 03:04:05</time> 2020-13-02", page)


async def test_configured_values_are_not_rounded(dashboard, viewer, connection):
    await record_incident(connection, repaired=False)
    billing = dashboard.destinations["billing"]
    dashboard.destinations["billing"] = replace(billing, deadline_s=2.5, rate_per_s=0.1234567, max_age_s=3_661)
    values = re.findall(r"<dd>([^<]+)</dd>", await read(viewer, "/destinations/billing"))
    assert {"2.5 s", "0.1234567/s per replica", "1 h 1 min 1 s"} <= {*values}


async def test_audit_log_shows_no_python_literals(viewer, connection):
    detail = '{"topics": ["a", "b"], "now": true, "marked": false, "until": null, "why": "test"}'
    await connection.execute("INSERT INTO outbox.operation (actor, verb, detail) VALUES ('ada', 'sync', %s)", [detail])
    assert "<div>Reason: test · Immediately · Topics: a, b</div>" in await read(viewer, "/operations")


async def test_less_common_filters_are_collapsed_unless_in_use(viewer):
    for path in ("/jobs", "/dead"):
        assert "<details><summary>More filters" in await read(viewer, f"{path}?topic=a")
        assert "<details open><summary>More filters" in await read(viewer, f"{path}?error=503")


async def test_problem_description_does_not_repeat_its_headline(viewer, connection):
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('ordr.paid', '{}'), ('ordr.paid', '{}')")
    page = await read(viewer, "/")
    assert "2 jobs have no destination" in page
    assert "<p>First topic: ordr.paid. " in page
