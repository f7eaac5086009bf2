"""Serves the portal on a real socket in the test's event loop, with HTTP clients that act like customers' browsers."""

import contextlib
import html
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import httpx

from relay.config.portal import PortalSection, resolve_portal
from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.model.portal import PortalPolicy
from relay.operator.endpoints.portal_links import PortalSessions
from relay.rules.schemas.bundle import TopicSchema
from relay.web.portal.app import Portal
from relay.web.portal.guard import COOKIE, derive_form_token
from relay.web.server import serve_portal
from relay.web.ui.submission import FORM_TOKEN
from tests.support.endpoints.policy import POLICY
from tests.support.web.server import client, run_server

ORIGIN, BASE = "https://app.example", "/webhooks"
KEYS = PortalKeys(POLICY.keys)
_PROBE = "portal_probe=1"


def policy(**settings: object) -> PortalPolicy:
    """Returns the tests' portal policy, with `settings` overriding keys of the `portal` section."""
    problems: list[Any] = []
    section = {"url": ORIGIN + BASE, "name": "Shop", "requests_per_minute": 100_000, **settings}
    found = resolve_portal(PortalSection.model_validate(section), problems)
    assert found is not None
    assert problems == []
    return found


@dataclass
class Customer:
    """A customer's browser with a portal session. Paths are relative to the session's `home`."""

    client: httpx.AsyncClient
    home: str
    token: str = field(repr=False)
    form_token: str = ""

    async def get(self, path: str, **headers: str) -> httpx.Response:
        """Requests a page."""
        sent = {"Cookie": f"{COOKIE}={self.token}", **_named(headers)}
        return await self.client.get(self.home + path.removeprefix(self.home), headers=sent)

    async def post(self, path: str, fields: dict[str, Any] | None = None, **headers: str) -> httpx.Response:
        """Posts a form, without following a redirect."""
        sent = {"Cookie": f"{COOKIE}={self.token}", "Origin": ORIGIN, **_named(headers)}
        data = {FORM_TOKEN: self.form_token, **(fields or {})}
        return await self.client.post(self.home + path, data=data, headers=sent)

    async def submit(self, path: str, fields: dict[str, Any] | None = None) -> httpx.Response:
        """Posts a form, follows a redirect if there is one, and returns the resulting page."""
        response = await self.post(path, fields)
        return await self.get(response.headers["location"]) if response.is_redirect else response

    async def read(self, path: str) -> str:
        """Returns the visible text of a page, and asserts that its status is 200."""
        response = await self.get(path)
        assert response.status_code == 200, text(response)
        return text(response)


@dataclass
class ServedPortal:
    """A running portal, and a client that takes the place of its reverse proxy."""

    portal: Portal
    sessions: PortalSessions
    client: httpx.AsyncClient

    async def link(self, tenant: str = "acme", **options: Any) -> str:
        """Returns the token of a new link."""
        return (await self.sessions.create_link(tenant, **options)).url.partition("#")[2]

    async def use(self, token: str, cookie: str = _PROBE) -> httpx.Response:
        """Redeems a link's token, as the script on the link's landing page does."""
        return await _use(self.client, token, cookie)

    async def enter(self, tenant: str = "acme", **options: Any) -> Customer:
        """Returns a customer with a new session."""
        return await self.enter_with(await self.link(tenant, **options))

    async def enter_with(self, link_token: str) -> Customer:
        """Redeems a link's token, and returns the customer with the new session."""
        return await open_session(self.client, link_token)


async def open_session(proxy: httpx.AsyncClient, link: str) -> Customer:
    """Redeems a link or a bare link token through `proxy`, and returns the customer with the new session."""
    response = await _use(proxy, link.rpartition("#")[2], _PROBE)
    token = response.headers["set-cookie"].split(";")[0].partition("=")[2]
    return Customer(proxy, response.json()["home"].removesuffix("/"), token, derive_form_token(token))


async def _use(proxy: httpx.AsyncClient, token: str, cookie: str) -> httpx.Response:
    return await proxy.post(f"{BASE}/open", data={"token": token}, headers={"Origin": ORIGIN, "Cookie": cookie})


@contextlib.asynccontextmanager
async def site(
    scope: TenantScope,
    *,
    port: int = 0,
    connections: int = 100,
    request_s: float = 1_000.0,
    schemas: dict[str, TopicSchema] | None = None,
    **settings: object,
) -> AsyncIterator[ServedPortal]:
    """Serves a portal with the pool and endpoint policy of `scope`. `settings` override the `portal` section."""

    async def pool_of(_: str) -> Database:
        return scope.database

    portal = Portal(pool_of, policy(**settings), scope.policy, schemas=schemas)
    async with (
        run_server(serve_portal, portal.application, port=port, connections=connections, request_s=request_s) as origin,
        client(origin) as proxy,
    ):
        yield ServedPortal(
            portal, PortalSessions(scope.database, policy(**settings), PortalKeys(scope.policy.keys)), proxy
        )


def event(job_id: int, tenant: str = "acme") -> str:
    """Returns the path of a job's page."""
    return f"/events/{KEYS.encrypt_text(tenant, str(job_id))}"


def text(response: httpx.Response) -> str:
    """Returns the visible text of a page as a single line."""
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", response.text)).split())


def _named(headers: dict[str, str]) -> dict[str, str]:
    return {name.replace("_", "-"): value for name, value in headers.items()}
