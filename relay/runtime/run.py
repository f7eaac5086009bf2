"""`relay run`: starts a replica, serves its health, metrics and dashboard, and handles signals."""

import asyncio
import contextlib
import gc
import logging
import random
import secrets
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, NoReturn

from relay import __version__
from relay.config import Settings
from relay.config.changes import Configuration
from relay.database.connection.faults import ERRORS, explained
from relay.database.connection.pool import Database
from relay.database.schema.migrate import compare
from relay.database.schema.problems import refuse_problems
from relay.database.store.clock import Clock
from relay.errors import RelayError, SchemaError
from relay.http.endpoint_sender import EndpointSender
from relay.http.limits import obtain_budget
from relay.http.sender import Sender
from relay.model.destination import Destination
from relay.operator.endpoints.catalogue import unserved
from relay.operator.registry import Destinations
from relay.runtime.loop import Loop
from relay.runtime.reload import Reloader
from relay.runtime.replica import Replica
from relay.runtime.startup import STARTUP_S, open_pool, retried
from relay.runtime.watchdog import Watchdog
from relay.telemetry import event, otlp, prometheus
from relay.telemetry.series import Series

if TYPE_CHECKING:
    from starlette.routing import BaseRoute  # comes with the server

# PostgreSQL truncates a connection's name to 63 bytes. The end of `locked_by` is kept, since it is unique.
_NAME_BYTES = 50


async def run(settings: Settings, *, fail: Callable[[RelayError], NoReturn]) -> None:
    """Runs a replica until SIGTERM or SIGINT; a second signal cuts off open requests. SIGHUP reloads the configuration.

    If it cannot start, `fail` gets the reason and raises SystemExit. It is called here, so that the watchdog knows the
    exit code.
    """
    with Watchdog(settings.replica.termination_grace_s) as watchdog:
        try:
            await _run(settings, watchdog)
        except (RelayError, *ERRORS) as error:
            fail(explained(error))


async def _run(settings: Settings, watchdog: Watchdog) -> None:
    destinations, skipped = settings.resolved_destinations(), settings.broken_destinations()
    locked_by = f"{settings.replica.name}-{secrets.token_hex(4)}"
    name = f"relay {locked_by[-_NAME_BYTES:]}"
    database = open_pool(settings, name, on_event_lost=lambda why: _report_lost_event(replica, why))
    setting, endpoints = settings.replica.connection_budget, settings.endpoints
    budget = obtain_budget(setting, pool_size=settings.database.pool_size, endpoints=endpoints.is_present)
    endpoint_sender = EndpointSender(budget.part) if endpoints.is_present else None
    sender = Sender(budget.part)
    traces = otlp.traces(locked_by, continued=settings.tracing.attempts == "child")
    replica = Replica(
        settings,
        destinations,
        locked_by=locked_by,
        name=name,
        database=database,
        sender=sender,
        traces=traces,
        endpoint_sender=endpoint_sender,
    )
    # Health and metrics are available even while the replica waits for the database or stops.
    series = Series(replica.sources(), settings.web.metrics_destinations)
    metrics = otlp.metrics(series, locked_by)
    async with _served(replica, series, settings, locked_by) if settings.web.port else contextlib.nullcontext():
        comparison = await retried(lambda: compare(settings.database.current_dsn()))
        if not comparison.usable:
            raise SchemaError(comparison.sentence)
        async with database, sender, endpoint_sender or contextlib.nullcontext(), _portal(settings):
            await database.wait(STARTUP_S)
            await retried(lambda: refuse_problems(comparison, database))
            await retried(lambda: _read_clock(replica.clock, database))
            for skipped_name, why in skipped.items():
                event(logging.ERROR, "destination_skipped", destination=skipped_name, why=why)
            await retried(lambda: _check_registry(database, settings, destinations, skipped.keys()))
            for why in budget.warnings(setting, destinations, endpoint_in_flight=endpoints.max_in_flight):
                event(logging.WARNING, "connection_budget_low", why=why)
            watchdog.forward_to(lambda number: _stop(replica, number))
            reload_on_change(replica, sender, database, Configuration(settings, destinations))
            event(
                logging.INFO,
                "replica_started",
                replica=locked_by,
                version=__version__,
                destinations=len(destinations),
                connection_budget=budget.size,
                schema=comparison.sentence,
                traces=traces is not None,
            )
            # With thousands of destinations, a collection that visits all their objects stops deliveries for 0.1 s.
            gc.freeze()
            await replica.run()
            # This comes first, because closing the connections takes seconds if the database is silent.
            await asyncio.gather(*(each.close() for each in (traces, metrics) if each is not None))
    event(logging.INFO, "replica_stopped", replica=locked_by)


async def _read_clock(clock: Clock, database: Database) -> None:
    async with database.transaction() as transaction:
        await clock.compare(transaction)


def _report_lost_event(replica: Replica, why: str) -> None:
    replica.sources().tally.events_lost += 1
    event(logging.ERROR, "event_lost", why=why)


@contextlib.asynccontextmanager
async def _served(replica: Replica, series: Series, settings: Settings, locked_by: str) -> AsyncIterator[None]:
    from relay.web import health, metrics, server  # noqa: PLC0415

    database, web = settings.database, settings.web
    # A step may run a few statements, but at most one of them takes as long as a statement may.
    stall_s = 2 * database.statement_timeout_s + database.connect_timeout_s
    routes = [*health.routes(health.Health(replica, stall_s=stall_s)), *metrics.routes(lambda: prometheus.text(series))]
    async with (
        _dashboard(replica, settings, locked_by) as pages,
        server.serve([*routes, *pages], host=web.host, port=web.port),
    ):
        event(logging.INFO, "web_started", host=web.host, port=web.port, dashboard=bool(pages))
        yield


@contextlib.asynccontextmanager
async def _dashboard(replica: Replica, settings: Settings, locked_by: str) -> AsyncIterator["Sequence[BaseRoute]"]:
    """Yields the routes of the dashboard and the API, which have their own connections; none without a token."""
    tokens = settings.resolved_tokens()
    if not tokens:
        yield []
        return
    from relay.web.admin.access import SignOn  # noqa: PLC0415
    from relay.web.admin.app import routes  # noqa: PLC0415
    from relay.web.admin.local import LocalState  # noqa: PLC0415
    from relay.web.admin.service import AdminService  # noqa: PLC0415

    web, on_event_lost = settings.web, lambda why: _report_lost_event(replica, why)
    sources = replica.sources()
    local = LocalState(sources.tally, sources.slots)
    async with (
        open_pool(settings, "relay web", on_event_lost=on_event_lost, pool_size=2) as database,
        local.recording(),
    ):
        service = AdminService(
            database,
            replica=locked_by,
            destinations=replica.destinations,
            local=local,
            viewer_payloads=web.viewer_payloads,
            endpoints=settings.resolved_endpoints(),
            portal=settings.resolved_portal(),
        )
        yield routes(service, tokens, SignOn(web.trusted_user_header, web.trusted_proxies), web.admin_path)


def _portal(settings: Settings) -> contextlib.AbstractAsyncContextManager[None]:
    if not settings.portal.port:
        return contextlib.nullcontext()
    from relay.runtime.portal import served  # noqa: PLC0415

    return served(settings, host=settings.portal.host, port=settings.portal.port)


def reload_on_change(replica: Replica, sender: Sender, database: Database, configuration: Configuration) -> None:
    """Adds a loop that applies a changed configuration, and does so at once after SIGHUP."""

    async def compare(destinations: Sequence[Destination], skipped: AbstractSet[str]) -> None:
        await _check_registry(database, configuration.settings, destinations, skipped)

    reloader = Reloader(configuration, replica=replica, sender=sender, compare=compare)
    loop = Loop("reload", reloader.step, random.Random())
    # The dictionary is replaced and not changed, because another thread may be reading the old one.
    replica.loops = {**replica.loops, loop.name: loop}

    def reload() -> None:
        reloader.request()
        loop.wake()

    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, reload)


async def _check_registry(
    database: Database, settings: Settings, destinations: Sequence[Destination], skipped: AbstractSet[str]
) -> None:
    """Logs where the registry differs from the configuration. Also logs if the configuration has no destination.

    Only `relay sync` changes the registry.
    """
    registered = {r.name: r for r in await Destinations(database).registered() if not r.retired}
    if sentence := await unserved(database, configured=settings.endpoints.is_present):
        event(logging.WARNING, "endpoints_differ", advice=sentence)
    if not destinations and not settings.endpoints.is_present:
        event(logging.ERROR, "no_destinations", advice="name the configuration file with --config or RELAY_CONFIG")
    for destination in destinations:
        known = registered.get(destination.name)
        if known is None:
            event(
                logging.WARNING, "destination_not_registered", destination=destination.name, advice="run `relay sync`"
            )
        elif (set(known.topics), known.on_dead) != (set(destination.topics), destination.on_dead):
            event(logging.WARNING, "destination_differs", destination=destination.name, advice="run `relay sync`")
    for name in registered.keys() - {d.name for d in destinations} - skipped:
        advice = "outside of a rollout, configure it or run `relay sync --retire`"
        event(logging.WARNING, "destination_not_configured", destination=name, advice=advice)


def _stop(replica: Replica, number: signal.Signals) -> None:
    event(logging.INFO, "stopping", signal=number.name, at_once=replica.stopping)
    replica.stop()
