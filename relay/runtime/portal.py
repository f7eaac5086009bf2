"""Serves the customer portal, either inside a replica or standalone as `relay portal`."""

import asyncio
import contextlib
import gc
import logging
import math
import signal
import time
from collections.abc import AsyncIterator
from functools import partial

from relay.config import Settings
from relay.config.endpoints.keyring import Keyring
from relay.config.endpoints.schemas import load_schemas
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database
from relay.errors import ConfigError, RelayError
from relay.multidb.directory import Directory
from relay.multidb.list_errors import ListErrorLog
from relay.multidb.pools import DatabasePools
from relay.multidb.wake_forwarder import WakeForwarder
from relay.operator.endpoints.portal_links import prune_sessions
from relay.runtime.garbage import collect_periodically
from relay.runtime.startup import create_pool, log_token_errors, wait_for_schema
from relay.runtime.switchover import SwitchoverPools
from relay.tasks import background_task
from relay.telemetry import event
from relay.web.portal.app import MAX_CONNECTIONS, Portal
from relay.web.portal.guard import Wake
from relay.web.server import serve_portal

_PRUNE_INTERVAL_S = 600.0
# The time limit for a portal request, not counting the time to deliver a test event.
_REQUEST_TIMEOUT_S = 20.0


async def run(settings: Settings, *, host: str | None, port: int | None) -> None:
    """Serves the portal until SIGTERM or SIGINT. `host` and `port` override the settings. Raises RelayError."""
    if not settings.portal.is_present:
        raise ConfigError("portal: this section is missing from the configuration; add it with at least portal.url")
    if not (port := port or settings.portal.port):
        raise ConfigError("portal.port: is not set; set it, or pass --port")
    log_token_errors()
    if not settings.databases.is_present:
        await wait_for_schema(settings)
    directory = Directory(lambda: settings)
    await directory.refresh()
    stop = asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signum, stop.set)
    forwarder = WakeForwarder(settings)
    try:
        async with (
            background_task(_refresh_periodically(directory, settings.databases.listed.every_s), "portal"),
            background_task(collect_periodically(), "garbage"),
            serve(
                settings,
                directory,
                host=host or settings.portal.host,
                port=port,
                wake=forwarder.forward,
                standalone=True,
            ),
        ):
            gc.freeze()  # excludes startup objects, which keeps the collections short
            await stop.wait()
    finally:
        await forwarder.close()


@contextlib.asynccontextmanager
async def serve(
    settings: Settings,
    directory: Directory,
    *,
    host: str,
    port: int,
    wake: Wake | None = None,
    standalone: bool = False,
) -> AsyncIterator[None]:
    """Serves the portal while the context is open. It uses separate pools, so it takes no connections from deliveries.

    The caller must keep `directory` refreshed. `wake` is called with a database's name after each change to that
    database. If `standalone` is true, there is no replica to detect a switchover, so the portal does that itself.
    """
    policy, endpoints = settings.resolved_portal(), settings.resolved_endpoints()
    if policy is None or endpoints is None:
        raise ConfigError("portal: requires portal.url and the endpoints section")
    Keyring(endpoints.keys)  # fails early if the optional encryption dependency is missing
    # Validating a large catalog takes seconds, which would delay a replica's startup. `relay check` validates it.
    schemas, problems = await asyncio.to_thread(load_schemas, settings.endpoints.topics, validate=False)
    for problem in problems:
        event(logging.WARNING, "topic_schema_skipped", why=settings.origin.format_problem(problem))
    request_s = _REQUEST_TIMEOUT_S + endpoints.template.deadline_s
    pools = DatabasePools(directory, _pool)
    on_use = _PruneOnUse(pools) if settings.database.sleeps else None
    get = on_use.get if on_use else pools.get
    portal = Portal(SwitchoverPools(directory, get).get if standalone else get, policy, endpoints, wake, schemas)
    async with (
        pools.open(),
        serve_portal(portal.application, host=host, port=port, connections=MAX_CONNECTIONS, request_s=request_s),
        background_task(on_use.run() if on_use else _prune_periodically(pools), "portal"),
    ):
        event(logging.INFO, "portal_started", host=host, port=port, url=policy.url)
        yield


def _pool(section: DatabaseSection) -> Database:
    report = partial(_report_lost_event, section.name)
    return create_pool(section, "relay portal", on_warning=report, stay_connected=_stays_connected(section))


def _stays_connected(section: DatabaseSection) -> bool:
    return not (section.name or section.sleeps)


async def _refresh_periodically(directory: Directory, every_s: float) -> None:
    error_log = ListErrorLog()
    while True:
        error_log.report(directory)
        await asyncio.sleep(every_s)
        await directory.refresh()


async def _prune_periodically(pools: DatabasePools) -> None:
    while True:
        for section in pools.directory.members.values():
            await _prune_database(pools, section)
        await asyncio.sleep(_PRUNE_INTERVAL_S)


class _PruneOnUse:
    """Prunes expired sessions only when a customer uses the database, because a timer would keep it from sleeping."""

    def __init__(self, pools: DatabasePools) -> None:
        self._pools = pools
        self._queued_s: dict[str, float] = {}
        self._due = asyncio.Queue[str]()

    async def get(self, name: str) -> Database:
        pool, now_s = await self._pools.get(name), time.monotonic()
        if now_s - self._queued_s.get(name, -math.inf) >= _PRUNE_INTERVAL_S:
            self._queued_s[name] = now_s
            self._due.put_nowait(name)
        return pool

    async def run(self) -> None:
        while True:
            name = await self._due.get()
            if section := self._pools.directory.members.get(name):
                await _prune_database(self._pools, section)


async def _prune_database(pools: DatabasePools, section: DatabaseSection) -> None:
    try:
        if _stays_connected(section):
            await prune_sessions(await pools.get(section.name))
        else:
            # Use a temporary pool, because the portal's pool would stay connected to a database that no customer uses.
            async with _pool(section) as pool:
                await prune_sessions(pool)
    except (RelayError, *DATABASE_ERRORS) as error:
        event(logging.WARNING, "portal_unavailable", database=section.name, why=str(error).partition("\n")[0])


def _report_lost_event(database: str, why: str) -> None:
    event(logging.ERROR, "event_lost", database=database, why=why)
