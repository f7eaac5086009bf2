"""Manages the list of served databases, and adds and removes databases while the replicas run."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from itertools import count

from psycopg import AsyncConnection, errors, sql

from tests.stress.chaos.databases import LISTENER, LOGIN, AppDatabase, Server
from tests.stress.chaos.liveness import Exemption, Journal
from tests.stress.chaos.plan import BUSY_DATABASES, DEADLINE_S
from tests.support.waiting import eventually

TIMEOUT_S = 90.0
_CONTROL = "control"
# A sync commits the endpoint topic catalog after the destinations. A tenant event inserted between the two commits
# would be routed later, possibly to different endpoints than its INSERT saw.
_SYNCED = b"""
SELECT EXISTS (SELECT FROM outbox.destination)
   AND (NOT %s OR EXISTS (SELECT FROM outbox.endpoint_setting WHERE enabled))
"""
_SESSIONS = b"SELECT application_name FROM pg_stat_activity WHERE datname = %s AND backend_type = 'client backend'"


class DatabaseList:
    """The databases of a multi-database run. The first is named in the config file, and a query lists the others.

    The list is stored on the first server, so that server's faults also affect the list. The last server hosts the
    quiet databases, and the other servers host the busy ones. `make` returns an `AppDatabase` that has not been created
    yet.
    """

    def __init__(self, servers: Sequence[Server], make: Callable[..., AppDatabase], journal: Journal) -> None:
        #: Every database of the run, including those that have been removed.
        self.members: list[AppDatabase] = []
        #: Messages about steps that the replicas did not complete within `TIMEOUT_S`.
        self.overdue: list[str] = []
        self._servers = servers
        self._make = make
        self._journal = journal
        self._numbers = count()
        self._control = servers[0].postgres.dsn(_CONTROL)
        self._absences: dict[str, Exemption] = {}

    @property
    def settings(self) -> dict[str, object]:
        """The `databases` section of the configuration."""
        first = self.members[0]
        named = {"dsn": first.server.dsn(first.dbname), "listen_dsn": first.server.dsn(first.dbname, LISTENER)}
        listed = {
            "dsn": first.server.dsn(_CONTROL), "query": "SELECT name, port, name AS dbname FROM listed", "every_s": 1,
            "base_dsn": f"host=127.0.0.1 user={LOGIN}", "base_listen_dsn": f"host=127.0.0.1 user={LISTENER}",
        }  # fmt: skip
        return {"named": {first.name: named}, "listed": listed}

    async def begin(self, quiet: int) -> None:
        """Creates the list and the first databases."""
        self._servers[0].postgres.create_database(_CONTROL)
        await self._write(b"CREATE TABLE listed (name text PRIMARY KEY, port integer NOT NULL)")
        await self._write(b"GRANT SELECT ON listed TO PUBLIC")
        self.members += [await self._created(quiet=n >= BUSY_DATABASES) for n in range(BUSY_DATABASES + quiet)]
        for member in self.members[1:]:
            await self.add(member)

    async def add(self, member: AppDatabase) -> None:
        """Adds a database to the list."""
        await self._write(b"INSERT INTO listed VALUES (%s, %s)", member.name, member.server.port)
        if absence := self._absences.pop(member.name, None):
            # The replicas serve the database again only after they have finished its requests and released it.
            absence.ended_s = time.monotonic() + DEADLINE_S + 2.0

    async def remove(self, member: AppDatabase) -> None:
        """Removes a database from the list."""
        self._absences[member.name] = Exemption(time.monotonic(), database=member.name)
        self._journal.excuses.append(self._absences[member.name])
        await self._write(b"DELETE FROM listed WHERE name = %s", member.name)

    async def join(self) -> None:
        """Creates a new database and adds it to the list. Its producers start once a replica has synced it."""
        member = await self._created()
        await self.add(member)

        async def missing() -> str | None:
            [[synced]] = await member.rows(_SYNCED, member.plan.has("endpoints"))
            return None if synced else "no replica has synced it"

        if await self._in_time(member, missing):
            self.members.append(member)
            member.start()

    async def leave(self, member: AppDatabase) -> None:
        """Removes a database from the list under load and drops it without FORCE. A copy is kept for the oracles."""
        await self.remove(member)
        member.left = True
        await member.stop()
        postgres, copy = member.server.postgres, f"{member.dbname}_copy"

        async def missing() -> str | None:
            async with await AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
                if sessions := await (await connection.execute(_SESSIONS, (member.dbname,))).fetchall():
                    return f"it has left the list, and has the sessions {sorted(name for (name,) in sessions)}"
                try:
                    if member.dsn != postgres.dsn(copy):
                        member.dsn = await asyncio.to_thread(postgres.create_database, copy, template=member.dbname)
                    await connection.execute(sql.SQL("DROP DATABASE {}").format(sql.Identifier(member.dbname)))
                except errors.ObjectInUse:
                    return "it has left the list, and cannot be dropped"
            return None

        await self._in_time(member, missing)

    async def _created(self, *, quiet: bool = False) -> AppDatabase:
        number = next(self._numbers)
        member = self._make(f"db{number}", self._servers[-1 if quiet else number % 2], quiet=quiet)
        await member.create()
        return member

    async def _write(self, statement: bytes, *parameters: object) -> None:
        async with self._servers[0].turn, await AsyncConnection.connect(self._control) as connection:
            await connection.execute(statement, parameters or None)

    async def _in_time(self, member: AppDatabase, missing: Callable[[], Awaitable[str | None]]) -> bool:
        """Polls `missing` between server faults until it returns None. Returns False after recording a timeout."""
        end_s, what = time.monotonic() + TIMEOUT_S, None

        async def is_decided() -> bool:
            nonlocal what
            async with member.server.turn:
                try:
                    what = await missing()
                except errors.ConnectionTimeout:
                    # A busy machine can cause this timeout. Raising would leave a listed database that no oracle
                    # checks.
                    what = "its server accepts no connection"
            return what is None or time.monotonic() > end_s

        # There is no timeout here, so a check still counts if it waited for the server's lock past the deadline.
        await eventually(is_decided, within_s=None, every_s=0.3)
        if what is not None:
            self.overdue.append(f"{member.name}: after {TIMEOUT_S:g} s, {what}")
        return what is None
