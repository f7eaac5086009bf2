"""Sets up databases on two PostgreSQL servers, and a replica that serves them."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count

from psycopg import AsyncConnection
from psycopg.conninfo import make_conninfo

from benchmarks.kit.installations import make_installation
from benchmarks.kit.jobs import DESTINATION
from benchmarks.kit.ledger import Job
from benchmarks.multidb.ledger import DatabaseLedger
from benchmarks.multidb.plan import SLOTS
from relay.local.sandbox import Sandbox
from tests.support.configuration import SINGLE, database_settings
from tests.support.databases import connected, temporary_database
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.queries import rows, value

#: A second, low-traffic destination in addition to `DESTINATION`.
QUIET = "quiet"
_NUMBERS = count()
_SINGLE = "INSERT INTO outbox.job (topic, destination, payload) VALUES (%s, %s, '{}') RETURNING id"
_JOBS = "SELECT id FROM outbox.job WHERE NOT %s OR status IN ('pending', 'blocked', 'running')"
_SESSIONS = """
SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'relay%'
"""


@dataclass(frozen=True)
class Databases:
    """A replica and its databases, as one side of a comparison. `connections` is keyed by database name."""

    connections: Mapping[str, AsyncConnection]
    ledger: DatabaseLedger
    replica: Replica

    async def commit(self, database: str, destination: str = DESTINATION) -> Job:
        """Commits a single job."""
        job = database, await value(self.connections[database], _SINGLE, database, destination)
        self.ledger.expect([job])
        return job

    async def jobs(self, database: str, *, only_unfinished: bool = False) -> list[Job]:
        """Returns the jobs in a database."""
        return [(database, job) for (job,) in await rows(self.connections[database], _JOBS, only_unfinished)]

    async def sessions(self) -> int:
        """Returns the highest number of connections that the replica currently has to any one database."""
        return max([await value(connection, _SESSIONS) for connection in self.connections.values()])


@dataclass
class Servers:
    """The two servers. `totals` sums all ledger counts, and `memory_mib` is the multi-database replicas' peak."""

    sandbox: Sandbox
    both: Sequence[Postgres]
    totals: Counter[str] = field(default_factory=Counter)
    memory_mib: float = 0.0
    _templates: set[tuple[str, int]] = field(default_factory=set)
    _creating: asyncio.Lock = field(default_factory=asyncio.Lock)

    @contextlib.asynccontextmanager
    async def databases(
        self, number: int = 1, *, release: str | None = None, ports: Mapping[str, int] | None = None
    ) -> AsyncIterator[Databases]:
        """Creates `db0`, `db1`, ... on alternating servers, and starts a replica that delivers one job from each.

        A single database is configured as `database.dsn`. `ports` overrides the port that the replica uses for a
        database.
        """
        ledger = DatabaseLedger(named=number > 1)
        async with contextlib.AsyncExitStack() as stack:
            enter, connections, dsns = stack.enter_async_context, {}, {}
            for each in range(number):
                name, server = f"db{each}", self.both[each % len(self.both)]
                async with self._creating:
                    dsn = await enter(
                        temporary_database(server, await self._template(server, release), f"side_{next(_NUMBERS)}")
                    )
                connections[name] = await enter(connected(dsn))
                dsns[name if number > 1 else SINGLE] = make_conninfo(dsn, port=(ports or {}).get(name))
            installation = await enter(await self._installation(release, dsns, await enter(ledger.served())))
            side = Databases(connections, ledger, await installation.spawn())
            ledger.replicas.append(side.replica)
            for name in connections:
                await side.commit(name)
            assert await ledger.drained(), f"a new replica has not served all databases: {side.replica.log[-2000:]}"
            yield side
            if number > 1:
                self.memory_mib = max(self.memory_mib, side.replica.peak_mib())
        self.totals.update(ledger.counts())

    async def _template(self, server: Postgres, release: str | None) -> str:
        """Returns the name of a template database that the release has migrated and synced, created once per server."""
        name = "before" if release else "tree"
        if (name, server.port) not in self._templates:
            dsn = await asyncio.to_thread(server.create_database, name)
            # The URL is a placeholder, because neither command sends a request.
            async with await self._installation(release, {SINGLE: dsn}, "http://127.0.0.1/") as installation:
                for command in ("migrate", "sync"):
                    await installation.succeed(command)
            self._templates.add((name, server.port))
        return name

    async def _installation(self, release: str | None, dsns: Mapping[str, str], url: str) -> Installation:
        # Use a thread, because the first use of a release installs it.
        installation = await asyncio.to_thread(make_installation, self.sandbox, release=release)
        destination = {"url": url, "max_in_flight": SLOTS}
        installation.configure(
            {DESTINATION: destination, QUIET: destination}, **database_settings(dsns), log={"level": "warning"}
        )
        return installation
