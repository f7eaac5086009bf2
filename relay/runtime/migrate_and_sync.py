"""`relay run --migrate`: does the work of `relay migrate` and `relay sync` before a replica starts.

Progress is logged instead of printed, so that the log keeps its format and standard output stays free for the summary
of `--until-idle`. Errors are raised unchanged, and therefore have the messages and exit codes of those commands.
"""

import logging
from collections.abc import Sequence

from relay.database.schema.migrate import check_connection, migrate
from relay.errors import ConfigError, RelayError
from relay.model.destination import Destination
from relay.operator.destinations.registry import (
    NOTHING_TO_SYNC_ERROR,
    Destinations,
    SyncResult,
    locked_destination_error,
)
from relay.operator.destinations.shared_retention import retention_warning
from relay.runtime.process import Process
from relay.runtime.startup import create_pool, retry_while_unavailable
from relay.telemetry import event


async def migrate_and_sync(process: Process, destinations: Sequence[Destination], timeout_s: float) -> None:
    """Waits up to `timeout_s` for the database, then migrates the schema and registers the destinations."""
    settings, database = process.settings, process.settings.database
    if not destinations and process.endpoint_policy is None:
        raise ConfigError(NOTHING_TO_SYNC_ERROR)
    # Retry only the connection. `migrate` also raises DatabaseUnavailableError for permanent errors, such as a missing
    # privilege.
    await retry_while_unavailable(
        lambda: check_connection(database.current_dsn(), connect_timeout_s=database.connect_timeout_s), timeout_s
    )
    await migrate(
        database.current_dsn(),
        endpoints=settings.endpoints.is_present,
        compress_if_new=True,
        connect_timeout_s=database.connect_timeout_s,
        report=lambda text: event(logging.INFO, "migration_progress", text=text),
        warn=lambda text: event(logging.WARNING, "migration_warning", text=text),
    )
    synced = await _sync(process, destinations)
    _log_sync(synced)
    if warning := retention_warning(settings.retention, synced.not_configured):
        _log_sync_warning(warning)
    if synced.locked:
        raise RelayError("\n".join(map(locked_destination_error, synced.locked)))


async def _sync(process: Process, destinations: Sequence[Destination]) -> SyncResult:
    """Registers the destinations. No wake request is needed, because a replica opens its database when it starts."""
    settings = process.settings
    async with create_pool(settings.database, process.connection_name, on_warning=process.report_lost_event) as pool:
        return await Destinations(pool, actor=process.locked_by).sync(
            destinations,
            generation=settings.registry.generation,
            retire=(),
            endpoints=process.endpoint_policy,
        )


def _log_sync(synced: SyncResult) -> None:
    event(
        logging.INFO,
        "sync_finished",
        registered=synced.registered,
        on_dead=synced.on_dead or None,
        endpoints_changed=synced.catalogue or None,
    )
    for name, topics in synced.dropped.items():
        event(logging.WARNING, "topics_dropped", destination=name, topics=topics)
    for inherited in synced.inherited:
        _log_sync_warning(inherited.message)


def _log_sync_warning(text: str) -> None:
    event(logging.WARNING, "sync_warning", text=text)
