"""The dashboard and the API show which rule discarded a job, and an admin can send the job anyway."""

from dataclasses import replace

import httpx
import pytest

from relay.model.destination import RequestTemplate
from relay.rules.matching.filter_syntax import parse_filter
from relay.web.ui.submission import FORM_TOKEN
from tests.support.queries import Connection, value
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token

SUPERSEDED_LINK = 'Superseded by <a href="/admin/jobs/7">job 7</a>'


@pytest.fixture(autouse=True)
async def _discarded(connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at, discard_reason,"
        " superseded_by, expires_at)"
        " VALUES ('billing', 't', '{}', 'discarded', false, now(), 'superseded', 7, NULL),"
        "        ('billing', 't', '{}', 'discarded', false, now(), 'expired', NULL, now());"
        "INSERT INTO outbox.destination (name) VALUES ('billing');"
        "INSERT INTO outbox.traffic (step, at, destination, superseded) VALUES ('minute', now(), 'billing', 1200)"
    )


async def test_pages_show_the_discard_reason_and_the_superseding_job(
    dashboard: ServedDashboard, viewer: httpx.AsyncClient
) -> None:
    hostile = parse_filter({"path": "$.a", "eq": "<script>"})
    dashboard.destinations["billing"] = replace(dashboard.destinations["billing"], filter=hostile)
    assert SUPERSEDED_LINK in (await viewer.get("/admin/jobs/1")).text
    listed = (await viewer.get("/admin/jobs?discard_reason=superseded")).text
    assert SUPERSEDED_LINK in listed
    assert 'href="/admin/jobs/2"' not in listed
    assert "discarded as superseded by job 7" in (await viewer.get("/admin/attempts")).text
    destination = (await viewer.get("/admin/destinations/billing")).text
    assert ">1,200 superseded</a>" in destination
    assert "&lt;script&gt;" in destination


async def test_api_filters_jobs_by_discard_reason(dashboard: ServedDashboard) -> None:
    async with dashboard.api_client(TOKENS["viewer"]) as program:
        [job] = (await program.get("/admin/api/v1/jobs?discard_reason=superseded")).json()["jobs"]
        assert (await program.get("/admin/api/v1/jobs?discard_reason=late")).status_code == 400
    assert (job["id"], job["discard_reason"], job["superseded_by"]) == (1, "superseded", 7)


async def test_expired_job_can_be_redriven_from_its_page(admin: httpx.AsyncClient, connection: Connection) -> None:
    assert 'href="/admin/dead/redrive?id=2">Send anyway' in (await admin.get("/admin/jobs/2")).text
    preview = await admin.get("/admin/dead/redrive?id=2")
    assert "1 job would be redriven (billing 1), 1 of them past their expiry" in preview.text
    await admin.post("/admin/dead/redrive", data={FORM_TOKEN: form_token(preview), "ids": "2"})
    assert await value(connection, "SELECT status FROM outbox.job WHERE id = 2") == "pending"


async def test_pages_show_the_method_and_path_of_a_request_template(
    dashboard: ServedDashboard, viewer: httpx.AsyncClient, connection: Connection
) -> None:
    when, otherwise = parse_filter({"path": "$.a", "eq": 1}), RequestTemplate("*", "DELETE", "/all", (404,))
    forms = (RequestTemplate("*", "PUT", "/one", (), when=when, otherwise=otherwise),)
    dashboard.destinations["billing"] = replace(dashboard.destinations["billing"], requests=forms)
    await connection.execute("""UPDATE outbox.job SET payload = '{"a": 2}'""")
    assert "<code>DELETE /all</code>" in (await viewer.get("/admin/jobs/2")).text
    destination = (await viewer.get("/admin/destinations/billing")).text
    assert "<code>DELETE /all</code>" in destination
    assert "<dt>Also delivered</dt><dd>404</dd>" in destination
