"""Follows a planned switchover that leaves the old primary running with `default_transaction_read_only` on.

The relay overrides that default, so none of its statements fail there. It must not simply disconnect either: managed
services use the same setting when a disk is almost full, and `target_session_attrs=read-write` would then reject every
new connection. Existing connections are therefore kept until a new one reaches a writable server.
"""

import asyncio
import logging
import math
import random
import time
from collections.abc import Awaitable, Callable

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.database.connection.session import open_session
from relay.multidb.directory import Directory
from relay.telemetry import event

_PROBE_EVERY_S = 3.0


class SwitchoverWatcher:
    """Waits for `on_read_only`, then probes for a writable server and calls `reconnect` when it finds one."""

    def __init__(self, section: DatabaseSection, *, reconnect: Callable[[], None], rng: random.Random) -> None:
        self._section = section
        self._reconnect = reconnect
        self._rng = rng
        self._read_only = asyncio.Event()

    def on_read_only(self) -> None:
        """Records that one of the replica's connections leads to a read-only database."""
        self._read_only.set()

    async def run(self) -> None:
        """Runs until canceled."""
        while True:
            await self._read_only.wait()
            _log_read_only(self._section.name)
            # Keep probing even if a later heartbeat finds the database writable. That heartbeat may have used the only
            # pooled connection that leads to the new primary.
            while not await _reaches_writable(self._section):
                await self._pause()
            self._reconnect()
            event(logging.INFO, "database_writable")
            # Ignore read-only reports from statements that were still running on the old connections.
            await self._pause()
            self._read_only.clear()

    async def _pause(self) -> None:
        await asyncio.sleep(_PROBE_EVERY_S * self._rng.uniform(0.75, 1.25))


class SwitchoverPools:
    """Detects a switchover in a process without a heartbeat, by checking a pool when a request uses it."""

    def __init__(self, directory: Directory, get: Callable[[str], Awaitable[Database]]) -> None:
        self._directory = directory
        self._get = get
        self._checked_s: dict[str, float] = {}
        self._read_only: set[str] = set()

    async def get(self, name: str) -> Database:
        """Returns the pool of a database. Raises NotFoundError."""
        pool = await self._get(name)
        if time.monotonic() - self._checked_s.get(name, -math.inf) >= _PROBE_EVERY_S:
            self._checked_s[name] = time.monotonic()
            await self._check(name, pool)
        return pool

    async def _check(self, name: str, pool: Database) -> None:
        if name not in self._read_only:
            try:
                [row] = await pool.fetch("read_only", {})
            except DATABASE_ERRORS:
                return  # If the database is down, the request's own query will report it.
            if not row.read_only:
                return
            self._read_only.add(name)
            _log_read_only(name)
        if (section := self._directory.members.get(name)) and await _reaches_writable(section):
            self._read_only.discard(name)
            pool.recycle()
            event(logging.INFO, "database_writable", database=name)


async def _reaches_writable(section: DatabaseSection) -> bool:
    """Whether a new connection is writable. A standby is not, because it rejects BEGIN READ WRITE."""
    timeout_s = section.connect_timeout_s
    try:
        async with open_session(
            section.current_dsn, name="relay probe", connect_timeout_s=timeout_s, statement_timeout_s=timeout_s
        ) as session:
            [[row]] = await session.transact(("read_only", {}))
    except (*DATABASE_ERRORS, OSError, MemoryError):
        raise_if_cancelled()
        return False
    return not row.read_only


def _log_read_only(database: str) -> None:
    advice = (
        "default_transaction_read_only is on; the relay keeps using this server until the connection string leads to "
        "a writable one; a promoted standby inherits ALTER DATABASE settings, so reset the setting there (see "
        "docs/operate/failover.md#planned-switchover); unless a switchover is in progress, check whether the disk is "
        "almost full, and run `relay check`"
    )
    event(logging.WARNING, "database_read_only", database=database, advice=advice)
