"""Applies a changed configuration while the replica runs: all of it, or nothing.

Every few seconds it reads the configuration file and every file that the configuration names for a secret or for TLS.
It compares digests of their content, so it also notices a ConfigMap or a Secret whose symlinks were swapped.
"""

import asyncio
import contextlib
import logging
import math
import signal
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from relay.config import Settings, load, refresh_secrets
from relay.config.changes import (
    Configuration,
    changed_keys,
    digest_files,
    is_current,
    keys_needing_restart,
    merge_reloadable,
)
from relay.errors import ConfigError
from relay.model.loop import LoopName
from relay.runtime.replica import Replica
from relay.telemetry import configure_logging, event

_POLL_S = 3.0
# A change is applied once the files have stayed the same for this long: they may still be being written.
_STEADY_S = 0.5


def reload_on_change(replica: Replica, configuration: Configuration) -> None:
    """Adds the loop that applies a changed configuration, and does so at once after SIGHUP."""
    reloader, loops = Reloader(replica, configuration), replica.process.loops
    loops.add(LoopName.RELOAD, reloader.step)

    def reload() -> None:
        reloader.request()
        loops.wake(LoopName.RELOAD)

    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, reload)


class Reloader:
    """Keeps the configuration in use the same as the one on disk. `configuration` is the one of the replica's start."""

    def __init__(self, replica: Replica, configuration: Configuration) -> None:
        self._started_with = configuration.settings
        self._configuration = configuration
        self._replica = replica
        # The digest of the last poll, and that of the last reload.
        self._polled = self._reloaded = b""
        self._requested = False
        self._refused_why: str | None = None
        self._skipped: Mapping[str, str] = configuration.settings.broken_destinations()
        replica.set_config_status(None, self._skipped)

    def request(self) -> None:
        """Makes the next step reload the configuration even if it has not changed."""
        self._requested = True

    async def step(self) -> float:
        """Polls the files once; returns the seconds until the next poll."""
        if self._replica.stopping:
            return math.inf
        requested, self._requested = self._requested, False
        # Computed before the files are loaded, so that the next poll notices a change during the load.
        polled = await asyncio.to_thread(digest_files, self._configuration.settings.files())
        # Loading thousands of destinations takes seconds, in which this replica would hardly deliver.
        if not self._polled and not self._skipped and await asyncio.to_thread(is_current, self._configuration):
            self._reloaded = polled
        steady, self._polled = polled == self._polled, polled
        if requested or (steady and (polled != self._reloaded or self._refused_why)):
            self._reloaded = polled
            await self._reload(requested=requested)
        return _POLL_S if steady else _STEADY_S

    async def _reload(self, *, requested: bool) -> None:
        try:
            wanted, usable, skipped = await asyncio.to_thread(self._load, asyncio.get_running_loop())
        except ConfigError as error:
            self._refuse(str(error), requested=requested)
            await self._renew_secrets()
            return
        changed = await asyncio.to_thread(changed_keys, self._configuration, wanted)
        # A skipped destination is no part of the difference.
        if changed or skipped != self._skipped:
            self._apply(wanted, usable)
        if changed or requested or self._refused_why:
            restart = keys_needing_restart(self._started_with, wanted.settings)
            event(logging.INFO, "configuration_read", changed=changed, needs_restart=restart)
            # The log level changes only after the event is logged, since a higher level would suppress the event.
            configure_logging(usable.log.level, usable.log.format)
        self._refused_why = None
        self._replica.set_config_status(None, self._skipped)

    async def _renew_secrets(self) -> None:
        """Reads the secrets of the configuration in use again.

        Tokens expire, so they must be renewed even while the configuration on disk is invalid.
        """
        settings, before = self._configuration.settings, self._configuration.destinations
        with contextlib.suppress(ConfigError):
            after = await asyncio.to_thread(refresh_secrets, settings, before)
            if names := [new.name for old, new in zip(before, after, strict=True) if old != new]:
                self._apply(Configuration(settings, after), merge_reloadable(settings, self._started_with))
                event(logging.INFO, "secrets_renewed", destinations=names)

    def _load(self, loop: asyncio.AbstractEventLoop) -> tuple[Configuration, Settings, Mapping[str, str]]:
        """Returns the configuration on disk, the settings that can be used without a restart, and what they skip.

        Raises ConfigError if it is invalid, or breaks a destination that is in use.
        """
        file = self._started_with.origin.file
        sender = self._replica.process.senders.configured
        settings = load(Path(file) if file else None).load_auth_code(partial(sender.authenticators.load, loop=loop))
        usable = merge_reloadable(settings, self._started_with)
        in_use = {each.name for each in self._configuration.destinations}
        skipped = usable.broken_destinations()
        if broken := [why for name, why in skipped.items() if name in in_use]:
            raise ConfigError("\n".join(broken))
        destinations = usable.resolved_destinations()
        sender.load_tls_files(destinations)
        return Configuration(settings, destinations), usable, skipped

    def _apply(self, wanted: Configuration, usable: Settings) -> None:
        self._replica.configure(usable, wanted.destinations)
        skipped = usable.broken_destinations()
        for name, why in skipped.items():
            if self._skipped.get(name) != why:
                event(logging.ERROR, "destination_skipped", destination=name, why=why)
        self._configuration, self._skipped = wanted, skipped

    def _refuse(self, why: str, *, requested: bool) -> None:
        if requested or why != self._refused_why:
            event(logging.ERROR, "configuration_refused", why=why, advice="the previous configuration stays in use")
        self._refused_why = why
        self._replica.set_config_status(why, self._skipped)
