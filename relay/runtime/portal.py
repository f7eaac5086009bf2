"""Serves the portal: beside a replica, or alone as `relay portal`."""

import asyncio
import contextlib
import logging
import math
import signal
import time
from collections.abc import AsyncIterator
from functools import partial

from relay.config import Settings
from relay.config.endpoints.keyring import Keyring
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database
from relay.errors import ConfigError, RelayError
from relay.multidb.directory import Directory
from relay.multidb.list_errors import ListErrorLog
from relay.multidb.pools import DatabasePools
from relay.multidb.wake_forwarder import WakeForwarder
from relay.operator.endpoints.portal_links import prune_sessions
from relay.runtime.startup import create_pool, log_token_errors, wait_for_schema
from relay.runtime.switchover import SwitchoverPools
from relay.tasks import background_task
from relay.telemetry import event
from relay.web.portal.app import MAX_CONNECTIONS, Portal
from relay.web.portal.guard import Wake
from relay.web.server import serve_portal

_FORGET_S = 600.0
# How long a request may take, apart from the attempt of a test event.
_REQUEST_S = 20.0


async def run(settings: Settings, *, host: str | None, port: int | None) -> None:
    """Serves the portal until SIGTERM or SIGINT. `host` and `port` replace the settings. Raises RelayError."""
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
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    handover = WakeForwarder(settings)
    try:
        async with (
            background_task(_follow(directory, settings.databases.listed.every_s), "portal"),
            serve(
                settings,
                directory,
                host=host or settings.portal.host,
                port=port,
                wake=handover.forward,
                standalone=True,
            ),
        ):
            await stop.wait()
    finally:
        await handover.close()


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
    """Serves the portal while the context is open. It has connections of its own, so it takes none from deliveries.

    The caller refreshes `directory`. `wake` gets the name of a database after each change in it. A portal that
    runs `alone`, without a replica, has to detect a switchover itself.
    """
    policy, endpoints = settings.resolved_portal(), settings.resolved_endpoints()
    if policy is None or endpoints is None:
        raise ConfigError("portal: requires portal.url and the endpoints section")
    Keyring(endpoints.keys)  # names the extra if it is not installed
    request_s = _REQUEST_S + endpoints.template.deadline_s
    pools = DatabasePools(directory, _pool)
    on_use = _ForgetOnUse(pools) if settings.database.sleeps else None
    get = on_use.get if on_use else pools.get
    portal = Portal(SwitchoverPools(directory, get).get if standalone else get, policy, endpoints, wake)
    async with (
        pools.open(),
        serve_portal(portal.application, host=host, port=port, connections=MAX_CONNECTIONS, request_s=request_s),
        background_task(on_use.run() if on_use else _forget(pools), "portal"),
    ):
        event(logging.INFO, "portal_started", host=host, port=port, url=policy.url)
        yield


def _pool(section: DatabaseSection) -> Database:
    report = partial(_report_lost_event, section.name)
    return create_pool(section, "relay portal", on_warning=report, stay_connected=_stays_connected(section))


def _stays_connected(section: DatabaseSection) -> bool:
    return not (section.name or section.sleeps)


async def _follow(directory: Directory, every_s: float) -> None:
    faults = ListErrorLog()
    while True:
        faults.report(directory)
        await asyncio.sleep(every_s)
        await directory.refresh()


async def _forget(pools: DatabasePools) -> None:
    while True:
        for section in pools.directory.members.values():
            await _forget_in(pools, section)
        await asyncio.sleep(_FORGET_S)


class _ForgetOnUse:
    """Deletes old sessions only when a customer uses their database, since a timer would keep it from sleeping."""

    def __init__(self, pools: DatabasePools) -> None:
        self._pools = pools
        self._asked_s: dict[str, float] = {}
        self._due = asyncio.Queue[str]()

    async def get(self, name: str) -> Database:
        pool, now_s = await self._pools.get(name), time.monotonic()
        if now_s - self._asked_s.get(name, -math.inf) >= _FORGET_S:
            self._asked_s[name] = now_s
            self._due.put_nowait(name)
        return pool

    async def run(self) -> None:
        while True:
            name = await self._due.get()
            if section := self._pools.directory.members.get(name):
                await _forget_in(self._pools, section)


async def _forget_in(pools: DatabasePools, section: DatabaseSection) -> None:
    try:
        if _stays_connected(section):
            await prune_sessions(await pools.get(section.name))
        else:
            # The pool of the pages would stay connected to a database that no customer visits.
            async with _pool(section) as own:
                await prune_sessions(own)
    except (RelayError, *DATABASE_ERRORS) as error:
        event(logging.WARNING, "portal_unavailable", database=section.name, why=str(error).partition("\n")[0])


def _report_lost_event(database: str, why: str) -> None:
    event(logging.ERROR, "event_lost", database=database, why=why)
