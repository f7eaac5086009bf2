"""Authorization of every route: without a token, with a wrong token, and with each role."""

from collections.abc import AsyncIterator
from typing import cast

import httpx
import pytest

from relay.web.admin.access import ProxyAuth
from relay.web.admin.app import mount
from relay.web.admin.service import AdminService
from tests.integration.web.audit import count_audit_entries
from tests.support.queries import Connection
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token, site
from tests.support.web.routes import API, EMPTY_BODY, FORMS, PAGES, RouteCase, all_routes, is_for_endpoints
from tests.support.web.seed import Seeded

OPEN = [
    RouteCase("GET", "/admin/login", "/admin/login", open=True),
    RouteCase("POST", "/admin/login", "/admin/login", open=True),
    RouteCase("POST", "/admin/logout", "/admin/logout", open=True),
    RouteCase("POST", "/admin/login/unsaved", "/admin/login/unsaved", open=True),
    RouteCase("GET", "/admin/static", "/admin/static/app.css", open=True),
]


@pytest.fixture(scope="module")
async def shared(migrated: str) -> AsyncIterator[ServedDashboard]:
    """A dashboard shared by the whole module, because each new instance recompiles the templates."""
    async with site(migrated) as found:
        yield found


@pytest.fixture
def dashboard(shared: ServedDashboard, database: str) -> ServedDashboard:
    """The shared dashboard. Depending on `database` resets the outbox for each test."""
    assert database
    return shared


def name(asked: RouteCase) -> str:
    """Returns the id of a test case."""
    return f"{asked.method} {asked.path}"


def test_route_cases_cover_exactly_the_existing_routes() -> None:
    class Somewhere:
        replica = "here"
        has_endpoints = True

    found = list(all_routes([mount(cast("AdminService", Somewhere()), TOKENS, ProxyAuth())]))
    found = [(method, path) for method, path in found if not is_for_endpoints(path)]
    assert sorted(found) == sorted((each.method, each.path) for each in (*PAGES, *FORMS, *OPEN, *API))


@pytest.mark.parametrize("asked", API, ids=name)
async def test_api_requires_a_token_with_the_right_role(
    database: str, seeded: Seeded, connection: Connection, asked: RouteCase
) -> None:
    assert seeded
    got = {}
    callers = {"nobody": None, "wrong": "wrong-token-0123456789", "viewer": TOKENS["viewer"], "admin": TOKENS["admin"]}
    # The shared dashboard would lock this address out after a few wrong tokens.
    async with site(database) as dashboard:
        for who, token in callers.items():
            async with dashboard.api_client(token) as program:
                got[who] = (await program.request(asked.method, asked.example)).status_code
            if who != "admin":
                assert await count_audit_entries(connection) == 0
    allowed = EMPTY_BODY.get(asked.path if asked.method == "POST" else "", 200)
    viewer = 403 if asked.changes else allowed
    assert got == {"nobody": 401, "wrong": 401, "viewer": viewer, "admin": allowed}


async def test_api_ignores_cookies_and_the_pages_ignore_tokens(
    dashboard: ServedDashboard, admin: httpx.AsyncClient
) -> None:
    assert (await admin.get("/admin/api/v1/status")).status_code == 401
    async with dashboard.api_client(TOKENS["admin"]) as program:
        assert (await program.get("/admin/")).status_code == 303


@pytest.mark.parametrize("asked", [*PAGES, *FORMS], ids=name)
async def test_pages_require_a_login_and_writes_require_the_admin_role(
    anonymous: httpx.AsyncClient, viewer: httpx.AsyncClient, admin: httpx.AsyncClient, seeded: Seeded,
    connection: Connection, asked: RouteCase,
) -> None:  # fmt: skip
    assert seeded
    for stranger in (anonymous, viewer):
        data = {"form_token": form_token(await viewer.get("/admin/")), "ids": "1", "why": "test"}
        response = await stranger.request(asked.method, asked.example, data=data if asked.method == "POST" else None)
        if stranger is anonymous:
            assert response.status_code == (307 if asked in FORMS else 303)
            assert response.headers["location"].startswith("/admin/login")
        else:
            assert response.status_code == (403 if asked.changes else 303 if "?q=" in asked.example else 200)
    assert await count_audit_entries(connection) == 0
    data = {
        "form_token": form_token(await admin.get("/admin/")),
        "why": "test",
        "ids": asked.ids,
        "destination": asked.destination,
    }
    response = await admin.request(asked.method, asked.example, data=data if asked.method == "POST" else None)
    assert response.status_code in {200, 303}
    # Routing records nothing, because the unrouted job has no subscriber. "Retry now" records a retry and a resume.
    expected = {"/admin/route": 0, "/admin/destinations/{name}/send": 2}.get(asked.path, 1)
    assert await count_audit_entries(connection) == (expected if asked in FORMS else 0)


@pytest.mark.parametrize("asked", [*FORMS, *OPEN[1:3]], ids=name)
async def test_form_from_another_session_or_origin_is_rejected(
    dashboard: ServedDashboard, admin: httpx.AsyncClient, viewer: httpx.AsyncClient, seeded: Seeded,
    connection: Connection, asked: RouteCase,
) -> None:  # fmt: skip
    assert seeded
    ours, theirs = form_token(await admin.get("/admin/")), form_token(await viewer.get("/admin/"))
    evil = dashboard.origin.replace("127.0.0.1", "evil.example")
    for token, origin in (("", dashboard.origin), (theirs, dashboard.origin), (ours, ""), (ours, evil), (ours, "null")):
        data = {"form_token": token, "ids": "1", "why": "test", "token": TOKENS["admin"]}
        response = await admin.post(asked.example, data=data, headers={"Origin": origin})
        assert (response.status_code, token, origin) == (403, token, origin)
    assert await count_audit_entries(connection) == 0
    assert (await admin.get("/admin/")).status_code == 200


async def test_every_response_has_the_security_headers(
    dashboard: ServedDashboard, admin: httpx.AsyncClient, seeded: Seeded
) -> None:
    assert seeded
    async with dashboard.api_client(TOKENS["admin"]) as program:
        for asked in (*PAGES, *OPEN, *API, RouteCase("GET", "/admin/nothing", "/admin/nothing")):
            response = await (program if asked in API else admin).request(asked.method, asked.example)
            assert_security_headers(response)


def assert_security_headers(response: httpx.Response) -> None:
    policy = dict(part.strip().split(" ", 1) for part in response.headers["content-security-policy"].split(";"))
    assert policy["default-src"] == policy["frame-ancestors"] == policy["base-uri"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == policy["form-action"] == "'self'"
    assert "unsafe" not in response.headers["content-security-policy"]
    assert response.headers["x-content-type-options"] == "nosniff"
    assert response.headers["referrer-policy"] == "same-origin"
    assert response.headers["cache-control"] == "no-store"
    assert "server" not in response.headers
