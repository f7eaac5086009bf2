"""The dashboard and API on a real socket, in the tests' own loop, against the tests' database."""

import contextlib
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import httpx

from relay.config.portal import PortalSection, resolve_portal
from relay.database.connection.pool import Database
from relay.model.destination import Destination, RetryPolicy, Role
from relay.model.endpoint import EndpointPolicy
from relay.telemetry.tally import Tally
from relay.web.admin.access import SignOn
from relay.web.admin.app import routes
from relay.web.admin.guard import FORM_TOKEN
from relay.web.admin.local import LocalState
from relay.web.admin.service import AdminService
from relay.web.server import serve

TOKENS: dict[Role, str] = {"admin": "admin-token-0123456789", "viewer": "viewer-token-0123456789"}
ENDPOINTS_TOKEN = "endpoints-token-0123456789"
ALL_TOKENS: dict[Role, str] = {**TOKENS, "endpoints": ENDPOINTS_TOKEN}

# For a busy machine; the client's default is 5 s.
_TIMEOUT_S = 60.0
# The dashboard speaks plain HTTP. Without a context, each client would load all certificate authorities.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


@dataclass
class Site:
    """The origin of the dashboard, and the destinations that its replica has configured."""

    origin: str = ""
    tally: Tally = field(default_factory=lambda: Tally(["billing", "search"]))
    destinations: dict[str, Destination] = field(
        default_factory=lambda: {
            name: Destination(name, "http://127.0.0.1:9/", retry=RetryPolicy(max_attempts=3))
            for name in ("billing", "search")
        }
    )

    def browser(self) -> httpx.AsyncClient:
        """Returns a client with cookies that sends the Origin header of a browser."""
        return httpx.AsyncClient(base_url=self.origin, headers={"Origin": self.origin}, timeout=_TIMEOUT_S, verify=_TLS)

    def program(self, token: str | None) -> httpx.AsyncClient:
        """Returns a client with a bearer token."""
        headers = {} if token is None else {"Authorization": f"Bearer {token}"}
        return httpx.AsyncClient(base_url=self.origin, headers=headers, timeout=_TIMEOUT_S, verify=_TLS)


@contextlib.asynccontextmanager
async def site(
    dsn: str,
    *,
    viewer_payloads: bool = True,
    sign_on: SignOn | None = None,
    base: str = "/admin",
    endpoints: EndpointPolicy | None = None,
    portal_url: str = "https://app.example/webhooks",
) -> AsyncIterator[Site]:
    """Serves the dashboard while the context is open."""
    found = Site()
    async with Database(dsn, name="relay web", pool_size=2) as connections:
        service = AdminService(
            connections,
            replica="relay-0-5e1f00d5",
            destinations=found.destinations,
            local=LocalState(found.tally, list),
            viewer_payloads=viewer_payloads,
            endpoints=endpoints,
            portal=resolve_portal(PortalSection(url=portal_url), []),
        )
        async with serve(routes(service, ALL_TOKENS, sign_on or SignOn(), base), host="127.0.0.1", port=0) as port:
            found.origin = f"http://127.0.0.1:{port}"
            yield found


def form_token(page: httpx.Response) -> str:
    """Returns the CSRF token in the forms of a page."""
    return page.text.split(f'name="{FORM_TOKEN}" value="')[1].split('"')[0]


async def log_in(
    browser: httpx.AsyncClient, token: str, *, name: str = "", wanted: str = "", base: str = "/admin"
) -> httpx.Response:
    """Sends the login form. Returns the response without following redirects."""
    shown = await browser.get(f"{base}/login", params={"next": wanted})
    fields = {FORM_TOKEN: form_token(shown), "token": token, "name": name, "next": wanted}
    return await browser.post(f"{base}/login", data=fields)
