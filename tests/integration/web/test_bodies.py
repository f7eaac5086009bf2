"""The dashboard and API show a rendered request body only to roles that may see payloads, with secrets redacted."""

from dataclasses import replace

import pytest

from relay.model.body import BodySecret
from relay.model.destination import RequestTemplate
from relay.rules.requests.body_syntax import parse_body
from tests.support.web.dashboard import TOKENS, log_in, site

FORM = RequestTemplate("*", body=parse_body({"text": "<i>{$.a}", "key": BodySecret("hunter2")}), content_type="a/b")


@pytest.mark.parametrize(("role", "sees"), [("admin", True), ("viewer", False)])
async def test_request_body_requires_payload_access_and_its_secret_is_redacted(database, connection, role, sees):
    await connection.execute(
        "INSERT INTO outbox.destination (name) VALUES ('billing');"
        "INSERT INTO outbox.job (destination, topic, payload)"
        """ VALUES ('billing', 't', '{"a": "<b>private"}'), ('billing', 't', '{}')"""
    )
    async with site(database, viewer_payloads=False) as dashboard:
        dashboard.destinations["billing"] = replace(dashboard.destinations["billing"], requests=(FORM,))
        async with dashboard.api_client(TOKENS[role]) as program:
            job, status = [await program.get(f"/admin/api/v1/{path}") for path in ("jobs/1", "status")]
        async with dashboard.browser() as browser:
            await log_in(browser, TOKENS[role])
            good, bad, destination = [
                (await browser.get(f"/admin/{path}")).text for path in ("jobs/1", "jobs/2", "destinations/billing")
            ]
    body = '{"text":"<i><b>private","key":"[withheld]"}'
    assert job.json()["shown"]["request"]["body"] == (body if sees else None)
    assert ("&lt;i&gt;&lt;b&gt;private" in good, "private" in good + job.text) == (sees, sees)
    assert ("{$.a} has no value" in bad) == sees
    assert "&lt;i&gt;{$.a}" in destination
    assert "hunter2" not in job.text + status.text + good + bad + destination
