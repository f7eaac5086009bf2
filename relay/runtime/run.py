"""`relay run`: a replica's startup sequence and signal handling."""

import asyncio
import contextlib
import gc
import logging
import signal
from collections.abc import Callable
from typing import NoReturn

from relay import __version__
from relay.config import Settings
from relay.config.changes import Configuration
from relay.database.connection.errors import DATABASE_ERRORS, to_relay_error
from relay.errors import RelayError
from relay.http.resources.limits import memory_limit_bytes, obtain_connection_budget
from relay.runtime.allocator import tune_allocator
from relay.runtime.garbage import collect_periodically
from relay.runtime.migrate_and_sync import migrate_and_sync
from relay.runtime.process import Process
from relay.runtime.reload import reload_on_change
from relay.runtime.replica import Replica
from relay.runtime.senders import Senders
from relay.runtime.startup import STARTUP_TIMEOUT_S, log_token_errors
from relay.runtime.startup_captures import apply_captures
from relay.runtime.until_idle import RunSummary, UntilIdle, until_idle_settings
from relay.runtime.watchdog import Watchdog
from relay.tasks import background_task
from relay.telemetry import event, otlp
from relay.telemetry.multidb import max_labeled_databases
from relay.telemetry.series import SeriesCollector
lazy from relay.runtime.portal import serve as serve_portal
lazy from relay.runtime.web import serve as serve_web


async def run(
    settings: Settings,
    *,
    on_error: Callable[[RelayError], NoReturn],
    on_summary: Callable[[RunSummary], NoReturn],
    time_limit_s: float | None = None,
    migrate: bool = False,
) -> None:
    """Runs a replica until SIGTERM or SIGINT. A second signal aborts requests. SIGHUP reloads the configuration.

    If `time_limit_s` is given (`--until-idle`), the replica also stops when it is idle or the limit is reached. It then
    never reloads, and passes a summary to `on_summary`.

    If `migrate` is true, the schema is migrated and the destinations are synced first. This requires a single database.

    `on_error` is called if the replica cannot start. Both callbacks raise SystemExit. They are called inside the
    `Watchdog` context, so that the watchdog records the exit code.
    """
    log_token_errors()
    with Watchdog(settings.replica.termination_grace_s, time_limit_s) as watchdog:
        try:
            run_settings = settings if time_limit_s is None else until_idle_settings(settings)
            if summary := await _run(run_settings, watchdog, time_limit_s, migrate=migrate):
                on_summary(summary)
        except (RelayError, *DATABASE_ERRORS) as error:
            on_error(to_relay_error(error))


async def _run(
    settings: Settings, watchdog: Watchdog, time_limit_s: float | None, *, migrate: bool
) -> RunSummary | None:
    setting, endpoints = settings.replica.connection_budget, settings.endpoints
    budget = obtain_connection_budget(
        setting, pool_size=settings.database_connections(), endpoints=endpoints.is_present
    )
    senders = Senders.from_budget(budget, settings.resolved_endpoints())
    # `relay sync` also registers a destination whose auth code cannot be loaded, so that its jobs wait.
    to_register = settings.resolved_destinations() if migrate else ()
    settings = settings.load_auth_code(senders.configured.authenticators.load)
    destinations, skipped = settings.resolved_destinations(), settings.broken_destinations()
    tune_allocator()
    process = Process(
        settings, destinations, senders, until_idle=time_limit_s is not None, memory_bytes=memory_limit_bytes()
    )
    replica = Replica(process)
    until_idle = None if time_limit_s is None else UntilIdle(replica, time_limit_s)
    summary = None
    max_destinations = settings.web.metrics_destinations
    max_databases = max_labeled_databases(settings.web.metrics_databases, min(max_destinations, len(destinations)))
    series = SeriesCollector(replica.metric_sources(), max_destinations, max_databases)
    metrics = otlp.start_metrics(series, process.locked_by)

    def on_started() -> None:
        event(
            logging.INFO,
            "replica_started",
            replica=process.locked_by,
            version=__version__,
            destinations=len(destinations),
            connection_budget=budget.size,
            payload_budget_bytes=process.payload_plan.size,
            schema=schema,
            traces=process.traces is not None,
        )
        # Exclude startup objects from garbage collection. With thousands of destinations, a full collection would pause
        # deliveries for 0.1 s.
        gc.freeze()

    timeout_s = min(STARTUP_TIMEOUT_S, time_limit_s or STARTUP_TIMEOUT_S)
    # Health and metrics are available even while the replica waits for the database, migrates or stops. Otherwise, a
    # liveness probe would keep killing a long migration.
    async with _web(replica, series), contextlib.AsyncExitStack() as stack:
        if migrate:
            synced = await migrate_and_sync(process, to_register, timeout_s)
            await stack.enter_async_context(apply_captures(process, synced))
        schema = await replica.check(timeout_s)
        async with process.senders.open(), _portal(replica), background_task(collect_periodically(), "garbage"):
            for name, reason in skipped.items():
                event(logging.ERROR, "destination_skipped", destination=name, why=reason)
            for reason in budget.warnings(setting, destinations, endpoint_in_flight=endpoints.max_in_flight):
                event(logging.WARNING, "connection_budget_low", why=reason)
            process.warn_if_memory_low()
            watchdog.forward_to(_on_signal(replica))
            if until_idle is None:
                reload_on_change(replica, Configuration(settings, destinations))
                await replica.run(on_started)
            else:
                summary = await until_idle.run(on_started)
            await asyncio.gather(*(exporter.close() for exporter in (process.traces, metrics) if exporter is not None))
    # Close the forwarder after the web server, whose last wake requests must still be forwarded.
    await replica.wake_forwarder.close()
    event(logging.INFO, "replica_stopped", replica=process.locked_by)
    return summary


def _web(replica: Replica, series: SeriesCollector) -> contextlib.AbstractAsyncContextManager[None]:
    if not replica.process.settings.web.port:
        return contextlib.nullcontext()
    return serve_web(replica, series)


def _portal(replica: Replica) -> contextlib.AbstractAsyncContextManager[None]:
    settings = replica.process.settings
    if not settings.portal.port:
        return contextlib.nullcontext()
    wake = replica.wake if settings.database.sleeps else None
    return serve_portal(
        settings, replica.process.directory, host=settings.portal.host, port=settings.portal.port, wake=wake
    )


def _on_signal(replica: Replica) -> Callable[[signal.Signals], None]:
    """Returns the signal handler. The first signal stops the replica, and the second aborts requests in flight.

    Aborting takes two signals even if an `--until-idle` run is already stopping on its own.
    """
    was_signalled = False

    def stop(number: signal.Signals) -> None:
        nonlocal was_signalled
        event(logging.INFO, "stopping", signal=number.name, at_once=was_signalled)
        replica.stop(abort=was_signalled)
        was_signalled = True

    return stop
