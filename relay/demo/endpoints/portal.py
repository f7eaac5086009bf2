"""Serves the portal in the demo's own process, on a port that the system chooses."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from starlette.types import Receive, Scope, Send

from relay.config import load
from relay.config.endpoints.schemas import load_schemas
from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.operator.endpoints.portal_links import PortalSessions
from relay.web.portal.app import Portal
from relay.web.server import serve_portal


@contextlib.asynccontextmanager
async def serve_demo_portal(config: Path, variables: dict[str, str], tenant: str) -> AsyncIterator[str]:
    """Serves the portal and yields a login link for `tenant`.

    `variables` contains the environment variables that the `endpoints` section of `config` refers to.
    """

    async def application(scope: Scope, receive: Receive, send: Send) -> None:
        await portal.application(scope, receive, send)

    # The portal needs its own URL, so it is created after the server has bound a port.
    async with serve_portal(application, host="127.0.0.1", port=0, connections=100, request_s=60) as port:
        section = {"URL": f"http://127.0.0.1:{port}", "NAME": "Demo shop", "LINK_S": "1h"}
        settings = load(config, variables | {f"RELAY_PORTAL_{key}": value for key, value in section.items()})
        policy, endpoints = settings.resolved_portal(), settings.resolved_endpoints()
        if policy is None or endpoints is None:
            raise RelayError("the demo's configuration has no endpoints section")
        async with Database(settings.database.current_dsn, name="relay portal", pool_size=2) as database:

            async def get_pool(_: str) -> Database:
                return database

            portal = Portal(get_pool, policy, endpoints, schemas=load_schemas(settings.endpoints.topics)[0])
            await database.wait_until_connected(60)
            sessions = PortalSessions(database, policy, PortalKeys(endpoints.keys))
            yield (await sessions.create_link(tenant, label=tenant)).url
