"""Serves the dashboard, API and portal on a LATIN1 database, which cannot store most Unicode characters."""

import socket
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.endpoints.scope import TenantScope
from relay.operator.endpoints.catalog import sync_catalog
from relay.web.admin.guard import COOKIE
from tests.integration.text.environment import POLICY, TextEnvironment
from tests.support.heartbeats import keep_replicas_alive
from tests.support.postgres import Postgres
from tests.support.web import dashboard, portal
from tests.support.web.seed import seed


# With session scope, the servers' timers would be due far in the future after a later test has advanced the clock, and
# stopping the servers would wait for those timers.
@pytest.fixture(scope="module")
async def world(postgres: Postgres, _numbers: Iterator[int]) -> AsyncIterator[TextEnvironment]:
    """A test file's environment. It is never reset, so later pages render the text that earlier requests stored."""
    database_name = f"of_text_{next(_numbers)}"
    with psycopg.connect(postgres.dsn(), autocommit=True) as server:
        server.execute(f"CREATE DATABASE {database_name} TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
    dsn = postgres.dsn(database_name)
    await migrate(dsn, endpoints=True)
    async with (
        await psycopg.AsyncConnection.connect(dsn, autocommit=True, client_encoding="utf8") as connection,
        Database(dsn, name="test") as database,
        dashboard.site(dsn, endpoints=POLICY) as site,
        site.api_client(dashboard.TOKENS["admin"]) as admin,
        portal.site(scope := TenantScope(database, POLICY, "acme", "Ada")) as customers,
        keep_replicas_alive(dsn),
    ):
        await seed(connection)
        await sync_catalog(database, POLICY, generation=0, actor="test")
        admin.headers["Origin"] = site.origin
        await dashboard.log_in(admin, dashboard.TOKENS["admin"])
        form_token = dashboard.form_token(await admin.get("/admin/operations"))
        cookie = f"{COOKIE}={admin.cookies[COOKIE]}"
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            url = f"http://127.0.0.1:{closed.getsockname()[1]}/"
            site.destinations.update({name: replace(each, url=url) for name, each in site.destinations.items()})
            yield TextEnvironment(dsn, connection, scope, url, site, admin, cookie, form_token, customers)
