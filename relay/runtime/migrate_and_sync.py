"""`relay run --migrate`: does the work of `relay migrate` and `relay sync` before a replica starts.

Progress is logged instead of printed, so that the log keeps its format and standard output stays free for the summary
of `--until-idle`. Errors are raised unchanged, and therefore have the messages and exit codes of those commands.
"""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from pathlib import Path

from relay.config import Settings, load
from relay.config.changes import Configuration, is_current, merge_reloadable
from relay.config.resolve import apply_synced_keys
from relay.database.connection.errors import DATABASE_ERRORS
from relay.errors import ConfigError, RelayError
from relay.model.destination import Destination
from relay.operator.destinations.registry import (
    NOTHING_TO_SYNC_ERROR,
    Destinations,
    SyncResult,
    locked_destination_error,
)
from relay.runtime.process import Process
from relay.runtime.startup import create_pool, retry_while_unavailable
from relay.runtime.startup_migration import migrate_at_startup
from relay.telemetry import event


async def migrate_and_sync(process: Process, destinations: Sequence[Destination], timeout_s: float) -> Settings:
    """Waits up to `timeout_s` for the database, then migrates the schema and registers the destinations.

    Returns the settings that were synced, which are newer than the process's if the file changed meanwhile.
    """
    if not destinations and process.endpoint_policy is None:
        raise ConfigError(NOTHING_TO_SYNC_ERROR)
    loaded = Configuration(process.settings, tuple(destinations))
    await migrate_at_startup(
        process.settings,
        timeout_s,
        wait_for_locks=not process.until_idle,
        before_migrating=lambda: _sync_early(process, loaded),
    )
    latest = await asyncio.to_thread(_reread, loaded)
    if latest is not loaded:
        process.outdated_settings = process.settings
    synced = await retry_while_unavailable(lambda: _sync(process, latest), timeout_s)
    _log_sync(synced)
    if synced.locked:
        raise RelayError("\n".join(map(locked_destination_error, synced.locked)))
    return latest.settings


def _reread(loaded: Configuration) -> Configuration:
    """Returns the configuration on disk, or `loaded` if that is invalid, which the first reload then reports.

    A migration can wait for hours. Syncing `loaded` could then undo the `relay sync` of a newer configuration.
    """
    with contextlib.suppress(ConfigError):
        if (file := loaded.settings.origin.file) and not is_current(loaded):
            settings = merge_reloadable(load(Path(file)), loaded.settings)
            return Configuration(settings, settings.resolved_destinations())
    return loaded


async def _sync_early(process: Process, configuration: Configuration) -> None:
    """Syncs before a migration that may wait for hours, so that new subscribers miss no events meanwhile.

    This fails if the sync itself needs the migration. The sync after the migration reports any other error.
    """
    with contextlib.suppress(RelayError, *DATABASE_ERRORS):
        # The catalog is separate, because it cannot be written until the migration has built the endpoints' indexes.
        _log_sync(await _sync(process, configuration, with_catalog=False))
        await _sync(process, configuration)


async def _sync(process: Process, configuration: Configuration, *, with_catalog: bool = True) -> SyncResult:
    """Registers the destinations. No wake request is needed, because a replica opens its database when it starts."""
    settings, policy = configuration.settings, process.endpoint_policy if with_catalog else None
    async with create_pool(settings.database, process.connection_name, on_warning=process.report_lost_event) as pool:
        return await Destinations(pool, actor=process.locked_by).sync(
            configuration.destinations,
            generation=settings.registry.generation,
            retire=(),
            endpoints=policy and apply_synced_keys(policy, settings.endpoints),
            adds_only=True,
        )


def _log_sync(synced: SyncResult) -> None:
    event(
        logging.INFO,
        "sync_finished",
        registered=synced.registered,
        on_dead=synced.on_dead or None,
        endpoints_changed=synced.catalogue or None,
    )
    for name, topics in synced.kept.items():
        advice = "to stop routing these topics, run `relay sync` once all replicas have this configuration"
        event(logging.WARNING, "topics_kept", destination=name, topics=topics, advice=advice)
    for inherited in synced.inherited:
        _log_sync_warning(inherited.message)
    for moved in synced.set_aside:
        _log_sync_warning(moved.message)


def _log_sync_warning(text: str) -> None:
    event(logging.WARNING, "sync_warning", text=text)
