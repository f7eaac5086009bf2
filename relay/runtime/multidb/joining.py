"""Prepares a database the first time that a relay with multiple databases serves it, before any job is claimed.

The database adopts the pauses that apply to all databases. Unless a replica has served it before, its name also
becomes part of its jobs' idempotency keys, so that they cannot collide with another database's keys.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.errors import RelayError
from relay.operator.destinations.pause_rules import Pause, after_pause
from relay.operator.destinations.pause_store import lock_pauses, write_pauses
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.tasks import race

# Other databases that hang must not keep this one from being served.
_PEER_TIMEOUT_S, _SEARCH_TIMEOUT_S = 5.0, 15.0


@dataclass(frozen=True)
class _Search:
    """A search for shared pauses. `members` is the database list at its start, and `pauses` is keyed by database."""

    members: Mapping[str, DatabaseSection] = field(default_factory=dict)
    pauses: dict[str, dict[str, Pause]] = field(default_factory=dict)


def _parse_pauses(rows: Sequence[Row]) -> dict[str, Pause]:
    return {row.name: Pause.from_text(row.why, row.until, "shared") for row in rows}


class Joiner:
    """Joins databases for one replica.

    Databases that join concurrently share one search for pauses. In a new installation, a search connects to every
    database, and the joining databases keep others from waking until it ends.
    """

    def __init__(self, process: Process) -> None:
        self._process = process
        # The databases that are known to have joined. They are asked first, because they have all shared pauses.
        self._joined: dict[str, None] = {}
        # The databases that are waiting for a search, with their own shared pauses.
        self._joining: dict[str, dict[str, Pause]] = {}
        self._search_lock = asyncio.Lock()
        self._last_search = _Search()

    async def join(self, section: DatabaseSection, database: Database) -> bool:
        """Joins the database unless it already has. Returns whether its idempotency keys include its name."""
        if not section.name:
            return False
        [membership] = await database.fetch("membership_read", {})
        if membership.name != section.name:
            pauses = await self._find_pauses(section.name, database)
            joining = {"name": section.name, "scopes_keys": not (membership.was_served or membership.has_replica)}
            async with database.transaction() as transaction:
                if await transaction.fetch("membership_write", joining):
                    for destination in sorted(pauses):
                        await self._adopt(transaction, destination, pauses[destination])
                [membership] = await transaction.fetch("membership_read", {})
        self._joined[section.name] = None
        return bool(membership.scopes_keys)

    async def _adopt(self, transaction: Transaction, destination: str, pause: Pause) -> None:
        """Applies a shared pause as if the database had been there when it was set."""
        after = after_pause((await lock_pauses(transaction, destination)).pauses, pause)
        if await write_pauses(transaction, destination, after, actor=None):
            entry = {"name": destination, "why": pause.text, "actor": self._process.locked_by}
            await transaction.fetch("record_adopted_pause", entry)

    async def _find_pauses(self, name: str, database: Database) -> dict[str, Pause]:
        """Returns the other databases' shared pauses, by destination."""
        self._joining[name] = _parse_pauses(await database.fetch("shared_pauses", {}))
        outdated = self._last_search
        try:
            async with self._search_lock:
                # A search that began before the database was listed may have missed a pause that did not reach it.
                if (search := self._last_search) is outdated or name not in search.members:
                    search = _Search(self._process.directory.members)
                    await race(self._search(search), asyncio.sleep(_SEARCH_TIMEOUT_S))
                    self._last_search = search
        finally:
            del self._joining[name]
        return {
            destination: pause
            for peer, pauses in search.pauses.items()
            if peer != name
            for destination, pause in pauses.items()
        }

    async def _search(self, search: _Search) -> None:
        """Collects each database's shared pauses, until a database that has been served responds."""
        for name in self._joined | dict.fromkeys(search.members):
            if name in self._joining:
                search.pauses[name] = self._joining[name]
            elif name in search.members:
                reading, _ = await race(self._read_peer(search.members[name], search), asyncio.sleep(_PEER_TIMEOUT_S))
                if not reading.cancelled() and reading.result():
                    return

    async def _read_peer(self, peer: DatabaseSection, search: _Search) -> bool:
        name, on_warning = self._process.connection_name, self._process.report_lost_event
        with contextlib.suppress(RelayError, *DATABASE_ERRORS):
            async with create_pool(peer, name, on_warning=on_warning, stay_connected=False) as database:
                [membership], found = await database.transact(("membership_read", {}), ("shared_pauses", {}))
            search.pauses[peer.name] = _parse_pauses(found)
            return bool(membership.was_served)
        raise_if_cancelled()
        return False
