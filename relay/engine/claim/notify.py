"""Listens for NOTIFY and writes the idle flag. NOTIFY only reduces latency, because polling finds every job anyway."""

import asyncio
import logging
import math
import random
import time
from collections.abc import Callable
from typing import Protocol

from relay.database.connection.errors import raise_if_cancelled
from relay.database.connection.login import Dsn
from relay.database.connection.notifications import LISTEN_ERRORS, SendProbe, listen
from relay.engine.claim.idle_flag import IdleFlag
from relay.engine.claim.store import ClaimStore
from relay.telemetry import event


class ListenerHandler(Protocol):
    """Receives a `Listener`'s events. `relay.runtime.outbox.Outbox` implements it."""

    def on_notify(self, payload: str) -> None:
        """Called for each NOTIFY."""

    def on_commit(self) -> None:
        """Called once for each transaction that sent a NOTIFY."""

    def on_connected(self) -> None:
        """Called for each new connection. A NOTIFY may have been missed since the previous connection."""

    def on_disconnected(self) -> None:
        """Called when the connection is lost or cannot be opened."""

    def on_read_only(self) -> None:
        """Called when a keepalive finds that the database is read-only."""


class Listener:
    """Keeps a LISTEN connection open, and reports its events to `handler`."""

    def __init__(
        self,
        dsn: Dsn,
        send_probe: SendProbe,
        handler: ListenerHandler,
        *,
        connect_timeout_s: float,
        connection_max_age_s: float,
        name: str,
        rng: random.Random,
    ) -> None:
        self._dsn = dsn
        self._send_probe = send_probe
        self._handler = handler
        # The timeout around the current LISTEN connection. `reconnect` expires it to close the connection.
        self._deadline: asyncio.Timeout | None = None
        self._connect_timeout_s = connect_timeout_s
        self._connection_max_age_s = connection_max_age_s
        self._name = name
        self._rng = rng
        #: Whether NOTIFYs currently arrive. While they do not, new jobs are found only by polling.
        self.is_listening = False
        #: The total number of LISTEN connections that failed to open or were lost.
        self.failures = 0
        self._loss_reported = False

    async def run(self, after_s: float = 0.0) -> None:
        """Waits `after_s` seconds, then listens until cancelled. Reconnects whenever the connection is lost."""
        await asyncio.sleep(after_s)
        while True:
            try:
                await self._listen()
            except LISTEN_ERRORS as error:
                raise_if_cancelled()
                self._on_lost(error)
                await asyncio.sleep(self._rng.uniform(0.5, 1.5))

    def reconnect(self) -> None:
        """Replaces the current connection, without reporting a failure."""
        if self._deadline is not None and not self._deadline.expired():
            self.is_listening = False
            self._deadline.reschedule(0)

    async def _listen(self) -> None:
        deadline = self._deadline = asyncio.timeout(None)
        try:
            async with deadline:
                await listen(
                    self._dsn,
                    self._send_probe,
                    self._connect_timeout_s,
                    self._name,
                    max_age_s=self._connection_max_age_s * self._rng.uniform(0.9, 1.0),
                    on_ready=self._on_connected,
                    on_notify=self._handler.on_notify,
                    on_commit=self._handler.on_commit,
                    on_read_only=self._handler.on_read_only,
                )
        except LISTEN_ERRORS:
            raise_if_cancelled()
            if not deadline.expired():
                raise
        finally:
            self._deadline = None

    def _on_connected(self, receives_notify: bool) -> None:  # noqa: FBT001 - a callback that is called positionally
        self.is_listening = receives_notify
        if not receives_notify:
            advice = "point listen_dsn (base_listen_dsn for a listed database) at this database, bypassing poolers"
            event(logging.WARNING, "listen_hears_nothing", advice=advice)
        if self._loss_reported:
            self._loss_reported = False
            event(logging.INFO, "listen_back")
        self._handler.on_connected()

    def _on_lost(self, error: Exception) -> None:
        self.is_listening = False
        self.failures += 1
        self._handler.on_disconnected()
        if not self._loss_reported:
            self._loss_reported = True
            reason = " ".join(str(error).split()) or type(error).__name__
            advice = "until LISTEN works again, polling finds new jobs; `relay check` names the setting to correct"
            event(logging.WARNING, "listen_away", why=reason, advice=advice)


_CHECK_EVERY_S = 1.0


class IdleFlagWriter:
    """The loop that writes the idle flag as `IdleFlag` decides. It runs no queries while every new job sends a NOTIFY.

    It is separate from the claim loop, because producers keep inserting while a receiver is down and no claims run.
    `on_cleared` is called when this replica clears the flag, after which jobs arrive without a NOTIFY.
    """

    def __init__(self, store: ClaimStore, flag: IdleFlag, *, on_cleared: Callable[[], None]) -> None:
        self._store = store
        self._flag = flag
        self._on_cleared = on_cleared

    async def step(self) -> float:
        """Writes the flag or samples producer activity, if needed. Returns the seconds until the next step."""
        flag = self._flag
        idle = flag.pending_write(time.monotonic())
        if idle is not None:
            await self._write(idle=idle)
        elif flag.needs_producer_activity:
            activity = await self._store.producer_activity(after_id=flag.last_job_id)
            flag.on_producer_activity(time.monotonic(), activity)
            if flag.pending_write(time.monotonic()) is not None:
                return 0.0
        return _CHECK_EVERY_S if flag.needs_producer_activity else math.inf

    async def _write(self, *, idle: bool) -> None:
        if self._flag.is_set and not idle:
            self._flag.begin_clear()
            self._on_cleared()
        await self._store.set_idle_flag(idle=idle)
        self._flag.on_written(idle=idle)
