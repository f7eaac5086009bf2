"""The shared environment of the text tests: a LATIN1 database, and the dashboard and portal that serve it."""

from dataclasses import dataclass

import httpx

from relay.endpoints.scope import TenantScope
from tests.support.endpoints.policy import policy
from tests.support.queries import Connection
from tests.support.web import dashboard, portal

POLICY = policy(max_per_tenant=100, tests_per_hour=1_000, resends_per_hour=1_000)


@dataclass(frozen=True)
class TextEnvironment:
    """The database, sites and clients of the text tests.

    `admin` has both a login session and the bearer token. `url` points to a local port that refuses connections.
    """

    dsn: str
    connection: Connection
    scope: TenantScope
    url: str
    dashboard: dashboard.ServedDashboard
    admin: httpx.AsyncClient
    cookie: str
    form_token: str
    portal: portal.ServedPortal
