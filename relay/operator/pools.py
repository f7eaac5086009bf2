"""Connections for the pages of a process, to whichever database a request names."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from relay.config.sections import DatabaseSection
from relay.database.connection.pool import Database
from relay.operator.databases import Directory

_PRUNE_S = 1.0


class Pools:
    """A pool for each database of `directory` that was asked for. `create` returns one that is not open yet."""

    def __init__(self, directory: Directory, create: Callable[[DatabaseSection], Database]) -> None:
        self.directory = directory
        self._create = create
        self._pools: dict[str, tuple[DatabaseSection, Database]] = {}

    async def get(self, name: str) -> Database:
        """Returns the pool of a database; the single one has the name "". Raises NotFoundError."""
        section = self.directory.members.get(name) or self.directory.member(name)
        if name in self._pools and self._pools[name][0].place != section.place:
            await self._close(name)
        if name not in self._pools:
            self._pools[name] = section, self._create(section)
        return await self._pools[name][1].__aenter__()

    @contextlib.asynccontextmanager
    async def opened(self) -> AsyncIterator[None]:
        """Closes the pool of a database that leaves, so that it can be dropped, and all pools at the end."""
        pruning = asyncio.create_task(self._prune(), name="pools")
        try:
            yield
        finally:
            pruning.cancel()
            await asyncio.wait([pruning])
            await asyncio.gather(*map(self._close, list(self._pools)))

    async def _prune(self) -> None:
        while True:
            await asyncio.sleep(_PRUNE_S)
            await asyncio.gather(*map(self._close, self._pools.keys() - self.directory.members.keys()))

    async def _close(self, name: str) -> None:
        if found := self._pools.pop(name, None):
            await found[1].__aexit__()
