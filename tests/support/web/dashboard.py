"""Serves the dashboard and API for one or several databases on a real socket, in the test's event loop."""

import contextlib
import tempfile
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import httpx

from relay.config import load
from relay.config.portal import PortalSection, resolve_portal
from relay.database.connection.pool import Database
from relay.model.destination import Destination, RetryPolicy, Role
from relay.model.endpoints import EndpointPolicy
from relay.multidb.directory import Directory
from relay.multidb.sleep_view import SleepView
from relay.runtime.startup import create_pool
from relay.web.admin.access import ProxyAuth
from relay.web.admin.app import routes
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.admin.service import AdminService
from relay.web.server import serve
from relay.web.ui.submission import FORM_TOKEN
from tests.support.configuration import SINGLE, database_settings, dsn_reference, write
from tests.support.endpoints.policy import POLICY
from tests.support.web.server import client, run_server

TOKENS: dict[Role, str] = {"admin": "admin-token-0123456789", "viewer": "viewer-token-0123456789"}
ENDPOINTS_TOKEN = "endpoints-token-0123456789"
ALL_TOKENS: dict[Role, str] = {**TOKENS, "endpoints": ENDPOINTS_TOKEN}
_REPLICA = "relay-0-5e1f00d5"
_PORTAL_URL = "https://app.example/webhooks"


@dataclass
class ServedDashboard:
    """The origin of the dashboard, and the destinations that its replica has configured."""

    origin: str = ""
    #: The connection pool, if the dashboard serves a single database.
    connections: Database | None = None
    destinations: dict[str, Destination] = field(
        default_factory=lambda: {
            name: Destination(name, "http://127.0.0.1:9/", retry=RetryPolicy(max_attempts=3))
            for name in ("billing", "search")
        }
    )

    def browser(self) -> httpx.AsyncClient:
        """Returns a client with cookies that sends the Origin header of a browser."""
        return client(self.origin, Origin=self.origin)

    def api_client(self, token: str | None) -> httpx.AsyncClient:
        """Returns a client with a bearer token."""
        return client(self.origin) if token is None else client(self.origin, Authorization=f"Bearer {token}")

    def service(self, portal_url: str = _PORTAL_URL, **options: object) -> partial[AdminService]:
        """Returns a factory that creates an `AdminService` from a database's connection pool."""
        return partial(
            AdminService,
            replica=_REPLICA,
            destinations=self.destinations,
            portal=resolve_portal(PortalSection(url=portal_url), []),
            **options,
        )


@contextlib.asynccontextmanager
async def site(
    dsn: str,
    *,
    viewer_payloads: bool = True,
    proxy_auth: ProxyAuth | None = None,
    base: str = "/admin",
    endpoints: EndpointPolicy | None = None,
    portal_url: str = _PORTAL_URL,
    trace_url: str | None = None,
) -> AsyncIterator[ServedDashboard]:
    """Serves the dashboard of one database for the duration of the block."""
    found = ServedDashboard()
    async with Database(dsn, name="relay web", pool_size=2) as connections:
        found.connections = connections
        service = found.service(portal_url, viewer_payloads=viewer_payloads, endpoints=endpoints)(connections)
        async with run_server(
            serve, routes(service, ALL_TOKENS, proxy_auth or ProxyAuth(), base, trace_url)
        ) as found.origin:
            yield found


@contextlib.asynccontextmanager
async def multidb_site(
    dsns: Mapping[str, str],
    *,
    base: str = "/admin",
    listed: Mapping[str, str] | None = None,
    timeout_s: float = 60,
    wait_s: float = 60,
    sleep_view: SleepView | None = None,
) -> AsyncIterator[ServedDashboard]:
    """Serves the dashboard of the named databases and the `listed` databases for the duration of the block."""
    found = ServedDashboard()
    services = DatabaseServices(
        await load_directory(dsns, listed, timeout_s, sleeps=sleep_view is not None),
        partial(create_pool, name="relay web", on_warning=print, pool_size=2, stay_connected=False),
        found.service(endpoints=POLICY),
        replica=_REPLICA,
        has_endpoints=True,
        list_timeout_s=wait_s,
        change_timeout_s=60,
        multidb=SINGLE not in dsns,
        sleep_view=sleep_view,
    )
    async with services.lifespan(), run_server(serve, routes(services, ALL_TOKENS, ProxyAuth(), base)) as found.origin:
        yield found


async def load_directory(
    dsns: Mapping[str, str], listed: Mapping[str, str] | None = None, timeout_s: float = 60, *, sleeps: bool = False
) -> Directory:
    """Returns a `Directory` of the `SINGLE` database, or of the named databases and the `listed` databases."""
    variables: dict[str, str] = {}
    content = database_settings(
        {name: dsn_reference(variables, dsn) for name, dsn in dsns.items()},
        listed and {**listed, "dsn": dsn_reference(variables, listed["dsn"])},
        connect_timeout_s=timeout_s,
        **({"sleep_after_s": 60} if sleeps else {}),
    )
    with tempfile.TemporaryDirectory() as folder:
        write(file := Path(folder, "relay.yaml"), content)
        settings = load(file, variables)
    directory = Directory(lambda: settings)
    await directory.refresh()
    return directory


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
