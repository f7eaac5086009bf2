"""Text that the database cannot store is rejected with the name of its field, and nothing is changed."""

import base64
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from relay.web.ui.submission import FORM_TOKEN
from tests.integration.text.environment import TextEnvironment
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.endpoints.rows import create_endpoint
from tests.support.installation import Installation
from tests.support.queries import rows
from tests.support.web.dashboard import TOKENS, form_token, log_in
from tests.support.web.portal import text

REFUSAL = "the character ’ (U+2019) is not in the database's encoding; replace or remove it"


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, world: TextEnvironment) -> AsyncIterator[Installation]:
    installation = Installation(sandbox, tmp_path, world.dsn)
    installation.environment |= {"ENDPOINT_KEY": KEY}
    installation.configure({}, endpoints=SECTION)
    yield installation
    await installation.close()


async def test_portal_marks_an_unencodable_field_as_invalid_and_keeps_the_input(world: TextEnvironment) -> None:
    customer = await world.portal.enter("marked")
    response = await customer.post("/endpoints/new", {"url": world.url, "topics": "*", "description": "Ada’s shop"})
    assert response.status_code == 400
    assert REFUSAL in text(response)
    assert 'value="Ada’s shop" autocomplete="off" aria-describedby="description-hint" aria-invalid' in response.text


@pytest.mark.parametrize("field", ["description", "idempotency_key", "why", "by"])
async def test_api_reports_the_unencodable_field_and_creates_no_endpoint(world: TextEnvironment, field: str) -> None:
    response = await world.admin.post("/admin/api/v1/tenants/named/endpoints", json={"url": world.url, field: "Ada’s"})
    assert (response.status_code, response.json()) == (400, {"error": f"{field}: {REFUSAL}", "field": field})
    assert await rows(world.connection, "SELECT name FROM outbox.endpoint WHERE tenant = 'named'") == []


@pytest.mark.parametrize("path", ["$.a == $x", "$" + ".a" * 20_000], ids=["variable", "deep"])
async def test_api_rejects_a_json_path_that_cannot_be_evaluated(world: TextEnvironment, path: str) -> None:
    response = await world.admin.get("/admin/api/v1/jobs", params={"since": "1d", "payload": path})
    assert response.status_code == 400
    assert response.json()["error"].startswith("payload: ")


@pytest.mark.parametrize(("name", "time"), [("’", "2021-02-01 00:00:00"), ("a", "2021-02-29 00:00:00")])
async def test_api_rejects_a_tampered_cursor(world: TextEnvironment, name: str, time: str) -> None:
    cursor = base64.urlsafe_b64encode(json.dumps([[1, name, "", 1, False, time], "claim", None]).encode()).decode()
    response = await world.admin.get("/admin/api/v1/jobs", params={"status": "pending", "cursor": cursor})
    assert (response.status_code, response.json()) == (400, {"error": "cursor: invalid pagination cursor"})


async def test_non_ascii_text_within_the_database_encoding_is_stored(world: TextEnvironment) -> None:
    fields = {"url": world.url, "description": "Größe"}
    response = await world.admin.post("/admin/api/v1/tenants/café/endpoints", json=fields)
    assert response.json()["endpoint"]["description"] == "Größe"


async def test_dashboard_reports_an_unencodable_login_name(world: TextEnvironment) -> None:
    async with world.dashboard.browser() as browser:
        await log_in(browser, TOKENS["admin"], name="O’Neil")
        fields = {FORM_TOKEN: form_token(await browser.get("/admin/operations"))}
        response = await browser.post("/admin/destinations/billing/ping", data=fields)
    assert response.status_code == 400
    assert f"the name given at the login: {REFUSAL}" in text(response)


async def test_ping_is_not_sent_if_its_audit_record_cannot_be_stored(world, receiver, monkeypatch):
    destinations = world.dashboard.destinations
    monkeypatch.setitem(destinations, "billing", replace(destinations["billing"], url=receiver.url()))
    for why, code, requests in (("Ada’s wish", 400, 0), ("Ada's wish", 200, 1)):
        response = await world.admin.post("/admin/api/v1/destinations/billing/ping", json={"why": why})
        assert (response.status_code, len(receiver.arrivals)) == (code, requests)


async def test_filter_with_unicode_escapes_is_displayed_and_can_be_saved_again(world: TextEnvironment) -> None:
    written = r'{"path": "$.a", "in": ["\u2019", "\ud800", "\u0000"]}'
    shown = written.replace(r"\u2019", "’")
    name = await create_endpoint(replace(world.scope, tenant="escapes"), world.url, filter=written)
    customer = await world.portal.enter("escapes")
    assert shown in await customer.read(f"/endpoints/{name}")
    response = await customer.post(f"/endpoints/{name}/settings", {"url": world.url, "topics": "*", "filter": shown})
    assert response.status_code == 303


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("endpoint", "add", "typed", "URL", "--description", "Ada’s"), f"description: {REFUSAL}"),
        (("endpoint", "add", "typed", "URL", "--filter", "[" * 120_000), "filter: nested too deeply"),
        (("pause", "search", "--why", "Ada’s"), f"why: {REFUSAL}"),
        (("job", "list", "--topic", "Ada’s"), f"topic: {REFUSAL}"),
    ],
)
async def test_cli_error_identifies_the_invalid_field(
    world: TextEnvironment, installation: Installation, arguments: tuple[str, ...], error: str
) -> None:
    done = await installation.command(*(world.url if each == "URL" else each for each in arguments))
    assert (done.code, done.error) == (5, f"relay: {error}\n")


async def test_job_show_command_reports_a_5000_digit_number_as_not_found(installation: Installation) -> None:
    done = await installation.command("job", "show", "9" * 5_000)
    assert done.code == 5
    assert "Traceback" not in done.error


def test_every_sql_statement_is_ascii_so_that_it_works_in_any_encoding():
    assert [name for name, statement in SQL.items() if not statement.isascii()] == []
