"""Prepares a database the first time that a relay with multiple databases serves it, before any job is claimed.

The database adopts the pauses that apply to all databases. Unless a replica has served it before, its name also
becomes part of its jobs' idempotency keys, so that they cannot collide with another database's keys.
"""

import asyncio
import contextlib

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database, Transaction
from relay.errors import RelayError
from relay.operator.destinations.pause_rules import Pause, after_pause
from relay.operator.destinations.pause_store import lock_pauses, write_pauses
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.tasks import race

# Other databases that hang must not keep this one from being served.
_PEER_TIMEOUT_S, _SEARCH_TIMEOUT_S = 5.0, 15.0


class Joiner:
    """Joins databases for one replica."""

    def __init__(self, process: Process) -> None:
        self._process = process
        # The databases that are known to have joined. They are asked first, because they have all shared pauses.
        self._joined: dict[str, None] = {}

    async def join(self, section: DatabaseSection, database: Database) -> bool:
        """Joins the database unless it already has. Returns whether its idempotency keys include its name."""
        if not section.name:
            return False
        [membership] = await database.fetch("membership_read", {})
        if membership.name != section.name:
            pauses: dict[str, Pause] = {}
            await race(self._find_pauses(section.name, pauses), asyncio.sleep(_SEARCH_TIMEOUT_S))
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

    async def _find_pauses(self, own_name: str, pauses: dict[str, Pause]) -> None:
        """Adds the other databases' shared pauses to `pauses`, until a database that has been served responds."""
        members = self._process.directory.members
        for name in self._joined | dict.fromkeys(members):
            if name != own_name and name in members:
                reading, _ = await race(self._read_peer(members[name], pauses), asyncio.sleep(_PEER_TIMEOUT_S))
                if not reading.cancelled() and reading.result():
                    return

    async def _read_peer(self, peer: DatabaseSection, pauses: dict[str, Pause]) -> bool:
        name, on_warning = self._process.connection_name, self._process.report_lost_event
        with contextlib.suppress(RelayError, *DATABASE_ERRORS):
            async with create_pool(peer, name, on_warning=on_warning, stay_connected=False) as database:
                [membership], found = await database.transact(("membership_read", {}), ("shared_pauses", {}))
            pauses.update({row.name: Pause.from_text(row.why, row.until, "shared") for row in found})
            return bool(membership.was_served)
        raise_if_cancelled()
        return False
