"""Every route, requested without a token, with a wrong one, and with each role."""

from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, cast

import httpx
import pytest
from starlette.applications import Starlette
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles

from relay.web.admin.access import SignOn
from relay.web.admin.app import mount
from relay.web.admin.service import AdminService
from tests.support.table import Connection
from tests.support.web.dashboard import TOKENS, Site, form_token, site
from tests.support.web.seed import Seeded, one


@dataclass(frozen=True)
class Asked:
    """A route and an example of its URL and fields. `changes` needs the admin role, `open` needs no login."""

    method: str
    path: str
    example: str
    changes: bool = False
    ids: str = "1"
    destination: str = ""
    open: bool = False


LOOK = [
    Asked("GET", "/admin/", "/admin/"),
    Asked("GET", "/admin/destinations/{name}", "/admin/destinations/billing"),
    Asked("GET", "/admin/dead", "/admin/dead"),
    Asked("GET", "/admin/dead/groups", "/admin/dead/groups"),
    Asked("GET", "/admin/jobs", "/admin/jobs?q=binary"),
    Asked("GET", "/admin/jobs/{id}", "/admin/jobs/1"),
    Asked("GET", "/admin/attempts", "/admin/attempts"),
    Asked("GET", "/admin/operations", "/admin/operations"),
    Asked("GET", "/admin/captures", "/admin/captures"),
    Asked("GET", "/admin/replays", "/admin/replays"),
    Asked("GET", "/admin/replays/new", "/admin/replays/new?destination=search", changes=True),
    Asked("GET", "/admin/dead/redrive", "/admin/dead/redrive?id=1", changes=True),
    Asked("GET", "/admin/dead/discard", "/admin/dead/discard?id=1", changes=True),
    Asked("GET", "/admin/jobs/retry", "/admin/jobs/retry?id=131", changes=True),
    Asked("GET", "/admin/jobs/cancel", "/admin/jobs/cancel?all=1&status=blocked", changes=True),
    Asked("GET", "/admin/jobs/erase", "/admin/jobs/erase?id=1", changes=True),
    Asked("GET", "/admin/route", "/admin/route", changes=True),
    Asked("GET", "/admin/jobs/{id}/cancel", "/admin/jobs/117/cancel", changes=True),
    Asked("GET", "/admin/replays/{id}/stop", "/admin/replays/1/stop", changes=True),
    Asked("GET", "/admin/destinations/{name}/ping", "/admin/destinations/billing/ping", changes=True),
    Asked("GET", "/admin/destinations/{name}/pause", "/admin/destinations/billing/pause", changes=True),
    Asked("GET", "/admin/destinations/{name}/resume", "/admin/destinations/shipping/resume", changes=True),
]
FORMS = [
    Asked("POST", "/admin/dead/redrive", "/admin/dead/redrive", changes=True),
    Asked("POST", "/admin/dead/discard", "/admin/dead/discard", changes=True),
    Asked("POST", "/admin/jobs/retry", "/admin/jobs/retry", changes=True, ids="131"),
    Asked("POST", "/admin/replays", "/admin/replays", changes=True, destination="search"),
    Asked("POST", "/admin/replays/{id}/stop", "/admin/replays/1/stop", changes=True),
    Asked("POST", "/admin/jobs/cancel", "/admin/jobs/cancel", changes=True, ids="117"),
    Asked("POST", "/admin/jobs/erase", "/admin/jobs/erase", changes=True, ids="116"),
    Asked("POST", "/admin/route", "/admin/route", changes=True),
    Asked("POST", "/admin/jobs/{id}/cancel", "/admin/jobs/117/cancel", changes=True),
    Asked("POST", "/admin/destinations/{name}/ping", "/admin/destinations/billing/ping", changes=True),
    Asked("POST", "/admin/destinations/{name}/pause", "/admin/destinations/billing/pause", changes=True),
    Asked("POST", "/admin/destinations/{name}/resume", "/admin/destinations/shipping/resume", changes=True),
]
OPEN = [
    Asked("GET", "/admin/login", "/admin/login", open=True),
    Asked("POST", "/admin/login", "/admin/login", open=True),
    Asked("POST", "/admin/logout", "/admin/logout", open=True),
    Asked("GET", "/admin/static", "/admin/static/app.css", open=True),
]
API = [
    Asked("GET", "/admin/api/openapi.json", "/admin/api/openapi.json"),
    Asked("GET", "/admin/api/v1/status", "/admin/api/v1/status"),
    Asked("GET", "/admin/api/v1/traffic", "/admin/api/v1/traffic"),
    Asked("GET", "/admin/api/v1/dead", "/admin/api/v1/dead"),
    Asked("GET", "/admin/api/v1/dead/groups", "/admin/api/v1/dead/groups"),
    Asked("GET", "/admin/api/v1/jobs", "/admin/api/v1/jobs?key=binary"),
    Asked("GET", "/admin/api/v1/jobs/{id}", "/admin/api/v1/jobs/1"),
    Asked("GET", "/admin/api/v1/captures", "/admin/api/v1/captures"),
    Asked("GET", "/admin/api/v1/operations", "/admin/api/v1/operations"),
    Asked("GET", "/admin/api/v1/replays", "/admin/api/v1/replays"),
    Asked("GET", "/admin/api/v1/replays/{id}", "/admin/api/v1/replays/1"),
    Asked("POST", "/admin/api/v1/replays", "/admin/api/v1/replays", changes=True),
    Asked("POST", "/admin/api/v1/replays/{id}/stop", "/admin/api/v1/replays/1/stop", changes=True),
    Asked("POST", "/admin/api/v1/dead/redrive", "/admin/api/v1/dead/redrive", changes=True),
    Asked("POST", "/admin/api/v1/dead/discard", "/admin/api/v1/dead/discard", changes=True),
    Asked("POST", "/admin/api/v1/jobs/retry", "/admin/api/v1/jobs/retry", changes=True),
    Asked("POST", "/admin/api/v1/jobs/cancel", "/admin/api/v1/jobs/cancel", changes=True),
    Asked("POST", "/admin/api/v1/jobs/erase", "/admin/api/v1/jobs/erase", changes=True),
    Asked("POST", "/admin/api/v1/route", "/admin/api/v1/route", changes=True),
    Asked("POST", "/admin/api/v1/destinations/{name}/ping", "/admin/api/v1/destinations/billing/ping", changes=True),
    Asked("POST", "/admin/api/v1/jobs/{id}/cancel", "/admin/api/v1/jobs/117/cancel", changes=True),
    Asked("POST", "/admin/api/v1/destinations/{name}/pause", "/admin/api/v1/destinations/billing/pause", changes=True),
    Asked(
        "POST", "/admin/api/v1/destinations/{name}/resume", "/admin/api/v1/destinations/shipping/resume", changes=True
    ),
]
# The status for an empty body with the admin token.
EMPTY_BODY = {
    "/admin/api/v1/dead/redrive": 400,
    "/admin/api/v1/dead/discard": 400,
    "/admin/api/v1/jobs/retry": 400,
    "/admin/api/v1/replays": 400,
    "/admin/api/v1/jobs/cancel": 400,
    "/admin/api/v1/jobs/erase": 400,
    "/admin/dead/redrive": 400,
    "/admin/dead/discard": 400,
}


@pytest.fixture(scope="module")
async def shared(migrated: str) -> AsyncIterator[Site]:
    """One dashboard for the module, because each new one compiles the templates again."""
    async with site(migrated) as found:
        yield found


@pytest.fixture
def dashboard(shared: Site, database: str) -> Site:
    """The shared dashboard, over the emptied database."""
    assert database
    return shared


def is_for_endpoints(path: str) -> bool:
    """Whether tests/integration/tenants tries this route with each token."""
    return not {"tenants", "topics", "endpoints"}.isdisjoint(path.split("/"))


def name(asked: Asked) -> str:
    """Returns the id of a test case."""
    return f"{asked.method} {asked.path}"


def all_routes(routes: Sequence[BaseRoute], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yields the method and the path of every route."""
    for route in routes:
        if isinstance(route, Route):
            yield from ((method, prefix + route.path) for method in (route.methods or set()) - {"HEAD"})
        elif isinstance(route, Mount) and isinstance(route.app, StaticFiles):
            yield "GET", prefix + route.path
        elif isinstance(route, Mount):
            below = route.app.routes if isinstance(route.app, Starlette) else route.routes
            yield from all_routes(below, prefix + route.path)


def test_these_tables_list_exactly_the_existing_routes() -> None:
    class Somewhere:
        replica = "here"
        has_endpoints = True

    found = list(all_routes([mount(cast("AdminService", Somewhere()), TOKENS, SignOn())]))
    found = [(method, path) for method, path in found if not is_for_endpoints(path)]
    assert sorted(found) == sorted((each.method, each.path) for each in (*LOOK, *FORMS, *OPEN, *API))


async def operations(connection: Connection) -> Any:
    """Returns the number of entries in the audit log."""
    return (await one(connection, "SELECT count(*) FROM outbox.operation"))[0]


@pytest.mark.parametrize("asked", API, ids=name)
async def test_the_api_requires_a_token_with_the_right_role(
    database: str, seeded: Seeded, connection: Connection, asked: Asked
) -> None:
    assert seeded
    got = {}
    callers = {"nobody": None, "wrong": "wrong-token-0123456789", "viewer": TOKENS["viewer"], "admin": TOKENS["admin"]}
    # The shared dashboard would lock this address out after a few wrong tokens.
    async with site(database) as dashboard:
        for who, token in callers.items():
            async with dashboard.program(token) as program:
                got[who] = (await program.request(asked.method, asked.example)).status_code
            if who != "admin":
                assert await operations(connection) == 0
    allowed = EMPTY_BODY.get(asked.path if asked.method == "POST" else "", 200)
    viewer = 403 if asked.changes else allowed
    assert got == {"nobody": 401, "wrong": 401, "viewer": viewer, "admin": allowed}


async def test_the_api_ignores_cookies_and_the_pages_ignore_tokens(dashboard: Site, admin: httpx.AsyncClient) -> None:
    assert (await admin.get("/admin/api/v1/status")).status_code == 401
    async with dashboard.program(TOKENS["admin"]) as program:
        assert (await program.get("/admin/")).status_code == 303


@pytest.mark.parametrize("asked", [*LOOK, *FORMS], ids=name)
async def test_pages_require_a_login_and_changes_the_admin_role(
    anybody: httpx.AsyncClient, viewer: httpx.AsyncClient, admin: httpx.AsyncClient, seeded: Seeded,
    connection: Connection, asked: Asked,
) -> None:  # fmt: skip
    assert seeded
    for stranger in (anybody, viewer):
        data = {"form_token": form_token(await viewer.get("/admin/")), "ids": "1", "why": "test"}
        answer = await stranger.request(asked.method, asked.example, data=data if asked.method == "POST" else None)
        if stranger is anybody:
            assert answer.status_code == 303
            assert answer.headers["location"].startswith("/admin/login")
        else:
            assert answer.status_code == (403 if asked.changes else 303 if "?q=" in asked.example else 200)
    assert await operations(connection) == 0
    data = {
        "form_token": form_token(await admin.get("/admin/")),
        "why": "test",
        "ids": asked.ids,
        "destination": asked.destination,
    }
    answer = await admin.request(asked.method, asked.example, data=data if asked.method == "POST" else None)
    assert answer.status_code in {200, 303}
    # Nobody subscribes to the topic of the unrouted job.
    assert await operations(connection) == (1 if asked in FORMS and asked.path != "/admin/route" else 0)


@pytest.mark.parametrize("asked", [*FORMS, *OPEN[1:3]], ids=name)
async def test_a_form_from_another_session_or_site_is_refused(
    dashboard: Site, admin: httpx.AsyncClient, viewer: httpx.AsyncClient, seeded: Seeded, connection: Connection,
    asked: Asked,
) -> None:  # fmt: skip
    assert seeded
    ours, theirs = form_token(await admin.get("/admin/")), form_token(await viewer.get("/admin/"))
    evil = dashboard.origin.replace("127.0.0.1", "evil.example")
    for token, origin in (("", dashboard.origin), (theirs, dashboard.origin), (ours, ""), (ours, evil), (ours, "null")):
        data = {"form_token": token, "ids": "1", "why": "test", "token": TOKENS["admin"]}
        answer = await admin.post(asked.example, data=data, headers={"Origin": origin})
        assert (answer.status_code, token, origin) == (403, token, origin)
    assert await operations(connection) == 0
    assert (await admin.get("/admin/")).status_code == 200


async def test_every_response_has_the_security_headers(
    dashboard: Site, admin: httpx.AsyncClient, seeded: Seeded
) -> None:
    assert seeded
    async with dashboard.program(TOKENS["admin"]) as program:
        for asked in (*LOOK, *OPEN, *API, Asked("GET", "/admin/nothing", "/admin/nothing")):
            answer = await (program if asked in API else admin).request(asked.method, asked.example)
            forbids(answer)


def forbids(answer: httpx.Response) -> None:
    """Checks the security headers of a response."""
    policy = dict(part.strip().split(" ", 1) for part in answer.headers["content-security-policy"].split(";"))
    assert policy["default-src"] == policy["frame-ancestors"] == policy["base-uri"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == policy["form-action"] == "'self'"
    assert "unsafe" not in answer.headers["content-security-policy"]
    assert answer.headers["x-content-type-options"] == "nosniff"
    assert answer.headers["referrer-policy"] == "same-origin"
    assert answer.headers["cache-control"] == "no-store"
    assert "server" not in answer.headers
