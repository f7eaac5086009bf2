"""What the tests of text share: a database in LATIN1, and the sites that serve it."""

from dataclasses import dataclass

import httpx

from relay.endpoints.scope import TenantScope
from tests.support.endpoints.policy import policy
from tests.support.queries import Connection
from tests.support.web import dashboard, portal

POLICY = policy(max_per_tenant=100, tests_per_hour=1_000, resends_per_hour=1_000)


@dataclass(frozen=True)
class TextEnvironment:
    """`admin` has a session and the bearer token. `url` leads to a port of this process that refuses connections."""

    dsn: str
    connection: Connection
    scope: TenantScope
    url: str
    dashboard: dashboard.ServedDashboard
    admin: httpx.AsyncClient
    cookie: str
    form_token: str
    portal: portal.ServedPortal
