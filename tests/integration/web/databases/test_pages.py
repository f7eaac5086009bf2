"""With multiple databases, each dashboard page accesses only the database named in its path."""

import html
import re

import httpx

from relay.config.portal_keys import PortalKeys
from tests.integration.web.databases.outboxes import HOOK, contents
from tests.integration.web.pages import buttons, remedies
from tests.support.endpoints.policy import POLICY
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token, log_in, multidb_site
from tests.support.web.routes import FORMS, PAGES


def targets(response: httpx.Response) -> set[str]:
    """Returns the absolute paths in a response's links, forms, resources and redirect."""
    found = {html.unescape(each) for each in re.findall(r'(?:href|action|src)="(/[^"]*)"', response.text)}
    return found | ({response.headers["location"]} if response.is_redirect else set())


async def test_no_page_shows_changes_or_links_to_another_database(seeded_dsns: dict[str, str]) -> None:
    before, texts, led_to = await contents(seeded_dsns["north"]), "", set[str]()
    async with multidb_site(seeded_dsns, base="/relay") as site, site.browser() as admin:
        await log_in(admin, TOKENS["admin"], base="/relay")
        token = form_token(await admin.get("/relay/databases/south/"))
        for asked in (*PAGES, *FORMS):
            # Job 117 is left for the form that cancels one job.
            ids = asked.ids.replace("117", "118")
            data = {"form_token": token, "why": "test", "ids": ids, "destination": asked.destination}
            path = asked.example.replace("/admin", "/relay/databases/south")
            response = await admin.request(asked.method, path, data=data if asked in FORMS else None)
            assert response.status_code in {200, 303}, path
            assert (
                response.is_redirect
                or 'All databases</a> <span aria-hidden="true">/</span> <strong>south<' in response.text
            )
            texts, led_to = texts + response.text, led_to | targets(response)
    assert "only-in-south" in texts
    assert "north" not in texts
    outside = {each for each in led_to if not each.startswith(("/relay/databases/south/", "/relay/static/"))}
    assert outside == {"/relay/", "/relay/logout"}
    assert await contents(seeded_dsns["north"]) == before


async def test_endpoint_page_and_portal_link_are_scoped_to_the_endpoints_database(
    dashboard: ServedDashboard, admin: httpx.AsyncClient
) -> None:
    async with dashboard.api_client(TOKENS["admin"]) as program:
        added = await program.post("/admin/api/v1/databases/south/tenants/acme/endpoints", json=HOOK)
    name = added.json()["endpoint"]["name"]
    assert name not in (await admin.get("/admin/databases/north/endpoints")).text
    assert (await admin.get(f"/admin/databases/north/endpoints/{name}")).status_code == 404
    page = await admin.get(f"/admin/databases/south/endpoints/{name}")
    opened = await admin.post(f"{page.url}/portal", data={"form_token": form_token(page)})
    [token] = set(re.findall(r"/open#([\w-]+)", opened.text))
    assert PortalKeys(POLICY.keys).token_database(token) == "south"


async def test_suggested_commands_include_the_database_option(admin: httpx.AsyncClient) -> None:
    for path, command in {
        "/": "relay sync --database north<",
        "/captures": "relay sync --database north<",
        "/endpoints": "relay endpoint add --database north<",
        "/jobs/130": "`relay route --database north`",
    }.items():
        assert command in (await admin.get(f"/admin/databases/north{path}")).text, path


async def test_buttons_and_commands_for_suggested_fixes_include_the_database(admin: httpx.AsyncClient) -> None:
    text = await remedies(admin, "/admin/databases/north/")
    assert "/admin/databases/north/dead/redrive?destination=billing" in buttons(text)
    assert "<code>relay sync --database north</code>" in text


async def test_login_redirects_back_to_the_requested_database_page(anonymous: httpx.AsyncClient) -> None:
    wanted = "/admin/databases/south/dead?destination=billing"
    login = httpx.URL((await anonymous.get(wanted)).headers["location"])
    assert (login.path, login.params["next"]) == ("/admin/login", wanted)
    assert (await log_in(anonymous, TOKENS["viewer"], wanted=wanted)).headers["location"] == wanted
    assert (await anonymous.get("/admin/databases/south")).headers["location"] == "/admin/databases/south/"


async def test_error_page_for_a_missing_or_unknown_database_links_to_the_database_list(
    viewer: httpx.AsyncClient,
) -> None:
    unnamed, unknown = await viewer.get("/admin/jobs/1"), await viewer.get("/admin/databases/<b>/jobs/1")
    assert (unnamed.status_code, unknown.status_code) == (400, 404)
    assert "/admin/databases/NAME/jobs/1" in unnamed.text
    assert "<b>" not in unknown.text
    for response in (unnamed, unknown):
        assert {each for each in targets(response) if "/static/" not in each} == {"/admin/", "/admin/logout"}
