"""Serves the portal: beside a replica, or alone as `relay portal`."""

import asyncio
import contextlib
import logging
import signal
from collections.abc import AsyncIterator

from relay.config import Settings
from relay.config.keyring import Keyring
from relay.database.connection.faults import ERRORS
from relay.errors import ConfigError, RelayError
from relay.operator.portal import PortalSessions
from relay.runtime.startup import open_pool, usable_schema
from relay.telemetry import event
from relay.web.portal.app import Portal
from relay.web.server import serve_portal

_FORGET_S = 600.0
# In a replica, the portal's clients must not take the file descriptors of deliveries.
_CONNECTIONS = 256
# How long a request may take, apart from the attempt of a test event.
_REQUEST_S = 20.0


async def run(settings: Settings, *, host: str | None, port: int | None) -> None:
    """Serves the portal until SIGTERM or SIGINT. `host` and `port` replace the settings. Raises RelayError."""
    if not settings.portal.is_present:
        raise ConfigError("portal: the configuration has no such section; add it with at least portal.url")
    if not (port := port or settings.portal.port):
        raise ConfigError("portal.port: is not set; set it, or pass --port")
    await usable_schema(settings)
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with served(settings, host=host or settings.portal.host, port=port):
        await stop.wait()


@contextlib.asynccontextmanager
async def served(settings: Settings, *, host: str, port: int) -> AsyncIterator[None]:
    """Serves the portal while the context is open. It has connections of its own, so it takes none from deliveries."""
    policy, endpoints = settings.resolved_portal(), settings.resolved_endpoints()
    if policy is None or endpoints is None:
        raise ConfigError("portal: needs portal.url and the section endpoints")
    Keyring(endpoints.keys)  # names the extra if it is not installed
    request_s = _REQUEST_S + endpoints.template.deadline_s
    async with open_pool(settings.database, "relay portal", on_event_lost=_report_lost_event) as database:
        portal = Portal(database, policy, endpoints)
        async with serve_portal(
            portal.application, host=host, port=port, connections=_CONNECTIONS, request_s=request_s
        ):
            event(logging.INFO, "portal_started", host=host, port=port, url=policy.url)
            forgetting = asyncio.create_task(_forget(portal.sessions), name="portal")
            try:
                yield
            finally:
                forgetting.cancel()
                await asyncio.wait([forgetting])


async def _forget(sessions: PortalSessions) -> None:
    while True:
        try:
            await sessions.forget()
        except (RelayError, *ERRORS) as error:
            event(logging.WARNING, "portal_unavailable", why=str(error).partition("\n")[0])
        await asyncio.sleep(_FORGET_S)


def _report_lost_event(why: str) -> None:
    event(logging.ERROR, "event_lost", why=why)
