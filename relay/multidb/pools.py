"""Per-database connection pools for the dashboard and the portal, created on demand."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

from relay.config.sections import DatabaseSection
from relay.database.connection.pool import Database
from relay.multidb.directory import Directory
from relay.tasks import background_task

_PRUNE_INTERVAL_S = 1.0
# How long the pool of a database that may sleep stays open after its last request. This lets a form submission and the
# following page share one pool.
_LINGER_S = 1.0


@dataclass(slots=True)
class _Entry:
    section: DatabaseSection
    pool: Database
    users: set[asyncio.Task[object]] = field(default_factory=set)
    used_s: float = field(default_factory=time.monotonic)

    def hold(self) -> None:
        """Marks the pool as in use until the current task ends."""
        if (task := asyncio.current_task()) and task not in self.users:
            self.users.add(task)
            task.add_done_callback(self._release)

    def _release(self, task: asyncio.Task[object]) -> None:
        self.users.remove(task)
        self.used_s = time.monotonic()

    @property
    def is_spare(self) -> bool:
        return self.section.sleeps and not self.users and time.monotonic() - self.used_s >= _LINGER_S


class DatabasePools:
    """Creates a pool for a database of `directory` on first use. `create` returns a pool that is not open yet.

    If a database may sleep, its pool is closed soon after the last task that used it has ended (each request runs in
    its own task). Closing only the connections would leave the background tasks and timers of up to a thousand pools
    running.
    """

    def __init__(self, directory: Directory, create: Callable[[DatabaseSection], Database]) -> None:
        self.directory = directory
        self._create = create
        self._pools: dict[str, _Entry] = {}

    async def get(self, name: str) -> Database:
        """Returns a database's pool. In single-database mode, `name` is "". Raises NotFoundError."""
        section = self.directory.members.get(name) or self.directory.member(name)
        if name in self._pools and self._pools[name].section.connection_key != section.connection_key:
            await self._close(name)
        if name not in self._pools:
            self._pools[name] = _Entry(section, self._create(section))
            self.directory.web_pools[name].add(self._pools[name].pool)
        self._pools[name].hold()
        return await self._pools[name].pool.__aenter__()

    @contextlib.asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Closes unused pools in the background, and all pools on exit.

        The pool of a database that is removed from the list is closed too, so that the database can be dropped.
        """
        try:
            async with background_task(self._prune(), "pools"):
                yield
        finally:
            await asyncio.gather(*map(self._close, list(self._pools)))

    async def _prune(self) -> None:
        while True:
            await asyncio.sleep(_PRUNE_INTERVAL_S)
            members = self.directory.members
            # The pools are removed without an await, so that no request gets a pool that is about to close.
            closing = [
                self._pools.pop(name)
                for name, entry in list(self._pools.items())
                if name not in members or entry.is_spare
            ]
            await asyncio.gather(*(entry.pool.__aexit__() for entry in closing))

    async def _close(self, name: str) -> None:
        if entry := self._pools.pop(name, None):
            await entry.pool.__aexit__()
