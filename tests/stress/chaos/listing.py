"""The list of databases, and how they join and leave it while the replicas run."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from itertools import count

from psycopg import AsyncConnection, errors, sql

from tests.stress.chaos.databases import Member, Server
from tests.support.configuration import serving

PATIENCE_S = 90.0
_CONTROL = "control"
_SYNCED = b"SELECT EXISTS (SELECT FROM outbox.destination) AND EXISTS (SELECT FROM outbox.endpoint_setting)"
_SESSIONS = b"SELECT application_name FROM pg_stat_activity WHERE datname = %s AND backend_type = 'client backend'"


class Listing:
    """Several databases, spread over the servers. The first is named in the file, and a query lists the others.

    The list is on the first server, and so shares its faults. `make` returns a database that is not created yet.
    """

    def __init__(self, servers: Sequence[Server], make: Callable[[str, Server], Member]) -> None:
        #: All that there have been.
        self.members: list[Member] = []
        #: What the replicas should have done within `PATIENCE_S`, and did not.
        self.overdue: list[str] = []
        self._servers = servers
        self._make = make
        self._numbers = count()
        self._control = servers[0].postgres.dsn(_CONTROL)

    @property
    def settings(self) -> dict[str, object]:
        """The section `databases`."""
        first = self.members[0]
        listed = {"dsn": self._control, "query": "SELECT name, port, name AS dbname FROM listed", "every_s": 1}
        return serving({first.name: first.dsn}, listed)["databases"]

    async def begin(self, databases: int) -> None:
        """Creates the list and the first databases."""
        self._servers[0].postgres.create_database(_CONTROL)
        await self._write(b"CREATE TABLE listed (name text PRIMARY KEY, port integer NOT NULL)")
        self.members += [await self._created() for _ in range(databases)]
        for member in self.members[1:]:
            await self.add(member)

    async def add(self, member: Member) -> None:
        """Puts a database on the list."""
        await self._write(b"INSERT INTO listed VALUES (%s, %s)", member.name, member.server.postgres.port)

    async def remove(self, member: Member) -> None:
        """Takes a database off the list."""
        await self._write(b"DELETE FROM listed WHERE name = %s", member.name)

    async def join(self) -> None:
        """Lists a new database. Its producers start when a replica has synced it."""
        member = await self._created()
        await self.add(member)

        async def missing() -> str | None:
            async with await AsyncConnection.connect(member.dsn, autocommit=True) as connection:
                [[synced]] = await (await connection.execute(_SYNCED)).fetchall()
            return None if synced else "no replica has synced it"

        if await self._in_time(member, missing):
            self.members.append(member)
            member.start()

    async def leave(self, member: Member) -> None:
        """Takes a database off the list under load, and drops it without force. The oracle gets a copy."""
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

    async def _created(self) -> Member:
        number = next(self._numbers)
        member = self._make(f"db{number}", self._servers[number % len(self._servers)])
        await member.create()
        return member

    async def _write(self, statement: bytes, *parameters: object) -> None:
        async with self._servers[0].turn, await AsyncConnection.connect(self._control) as connection:
            await connection.execute(statement, parameters)

    async def _in_time(self, member: Member, missing: Callable[[], Awaitable[str | None]]) -> bool:
        """Asks, between the faults of its server, until nothing is missing."""
        end_s = time.monotonic() + PATIENCE_S
        while True:
            async with member.server.turn:
                what = await missing()
            if what is None:
                return True
            if time.monotonic() > end_s:
                self.overdue.append(f"{member.name}: after {PATIENCE_S:g} s, {what}")
                return False
            await asyncio.sleep(0.3)
