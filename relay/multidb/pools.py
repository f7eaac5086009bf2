"""Connection pools for the dashboard and the portal, one for each database that a request names."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

from relay.config.sections import DatabaseSection
from relay.database.connection.pool import Database
from relay.multidb.directory import Directory
from relay.tasks import background_task

_PRUNE_S = 1.0
# How long the pool of a database that may sleep outlasts its last request. A form and the page after it share one.
_LINGER_S = 1.0


@dataclass(slots=True)
class _Entry:
    section: DatabaseSection
    pool: Database
    users: set[asyncio.Task[object]] = field(default_factory=set)
    used_s: float = field(default_factory=time.monotonic)

    def hold(self) -> None:
        """Counts the current task as a user until it ends."""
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
    """A pool for each database of `directory` that was asked for. `create` returns one that is not open yet.

    If a database may sleep, its pool is closed soon after the tasks that asked for it have ended. Each request has a
    task. Closing only the connections would leave the tasks and timers of a thousand pools.
    """

    def __init__(self, directory: Directory, create: Callable[[DatabaseSection], Database]) -> None:
        self.directory = directory
        self._create = create
        self._pools: dict[str, _Entry] = {}

    async def get(self, name: str) -> Database:
        """Returns the pool of a database; the single one has the name "". Raises NotFoundError."""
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
        """A context that closes all pools at its end, and earlier the pool of a database that leaves the list.

        That database can then be dropped.
        """
        try:
            async with background_task(self._prune(), "pools"):
                yield
        finally:
            await asyncio.gather(*map(self._close, list(self._pools)))

    async def _prune(self) -> None:
        while True:
            await asyncio.sleep(_PRUNE_S)
            members = self.directory.members
            # The pools are removed without an await, so that no request gets a pool that is about to close.
            ending = [self._pools.pop(k) for k, each in list(self._pools.items()) if k not in members or each.is_spare]
            await asyncio.gather(*(each.pool.__aexit__() for each in ending))

    async def _close(self, name: str) -> None:
        if found := self._pools.pop(name, None):
            await found.pool.__aexit__()
