"""One side of a comparison: new databases, one replica of this tree or of the earlier release, and its receiver."""

import asyncio
import contextlib
import signal
import subprocess
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from typing import Any

from psycopg import AsyncConnection
from psycopg.conninfo import make_conninfo

from benchmarks.databases.ledger import Ledger
from benchmarks.databases.plan import BEFORE, SLOTS
from benchmarks.jobs import NAME
from benchmarks.stage import ENVIRONMENT
from benchmarks.tenants.side import PATIENCE_S, peak_mib
from relay.local.sandbox import Sandbox
from tests.support.configuration import SINGLE, serving, write
from tests.support.databases import connected, copy_of
from tests.support.postgres import Postgres
from tests.support.program import Program, ended
from tests.support.releases import installed

#: A second destination, beside NAME.
QUIET = "quiet"
_NUMBERS = count()
_SINGLE = "INSERT INTO outbox.job (topic, destination, payload) VALUES (%s, %s, '{}') RETURNING id"
_UNFINISHED = "SELECT id FROM outbox.job WHERE status IN ('pending', 'blocked', 'running')"
_SESSIONS = """
SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'relay%'
"""


def _release(sandbox: Sandbox, *, before: bool) -> Program:
    """This tree, or the earlier release, which is installed if need be."""
    if not before:
        return Program(sandbox, ENVIRONMENT)
    folder = installed(BEFORE)
    own = {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}
    return Program(sandbox, {**ENVIRONMENT, **own}, python=str(folder / ".venv/bin/python"))


@dataclass
class Side:
    """`connections` has one to each database, by its name. `expected` counts the jobs that must arrive."""

    connections: Mapping[str, AsyncConnection]
    ledger: Ledger
    replica: subprocess.Popen[bytes]
    log: Path
    expected: int = 0
    #: A database, and its jobs that need not arrive.
    abandoned: tuple[str, frozenset[int]] = ("", frozenset())

    async def rows(self, database: str, query: str, *parameters: object) -> list[Any]:
        """The first column of a query."""
        cursor = await self.connections[database].execute(query.encode(), parameters or None)
        return [value for value, *_ in await cursor.fetchall()]

    async def commit(self, database: str, destination: str = NAME) -> int:
        """Commits a single job; its id."""
        [job] = await self.rows(database, _SINGLE, database, destination)
        self.expected += 1
        return int(job)

    async def until(self, holds: Callable[[], bool]) -> bool:
        """Waits until `holds`, or until nothing has arrived for a long time. Returns whether it holds."""
        began_s = time.monotonic()
        while not holds() and time.monotonic() < max(began_s, self.ledger.last_s) + PATIENCE_S:
            assert self.replica.poll() is None, self.log.read_text()[-2000:]
            await asyncio.sleep(0.01)
        return holds()

    async def drained(self) -> bool:
        """Waits until all jobs have arrived. Returns whether they have."""
        return await self.until(lambda: self.ledger.arrived >= self.expected)

    async def sessions(self) -> int:
        """The most connections that the replica has to one of its databases."""
        return max([(await self.rows(name, _SESSIONS))[0] for name in self.connections])

    async def abandon(self, database: str) -> int:
        """Freezes the replica, and expects none of the unfinished jobs of a database. Returns their number."""
        self.replica.send_signal(signal.SIGSTOP)
        unfinished = await self.rows(database, _UNFINISHED)
        self.expected -= len(unfinished)
        self.abandoned = database, frozenset(unfinished)
        return len(unfinished)

    def lost(self) -> int:
        """How many of the expected jobs have not arrived."""
        database, jobs = self.abandoned
        return self.expected - self.ledger.arrived + len(jobs.intersection(self.ledger.at_s[database]))


@dataclass
class Site:
    """Two servers, and what the sides on them have counted. `memory_mib` is the most that a replica of several had."""

    sandbox: Sandbox
    servers: Sequence[Postgres]
    totals: Counter[str] = field(default_factory=lambda: Counter(delivered=0, lost=0, inversions=0, misnamed=0))
    memory_mib: float = 0.0
    _templates: set[tuple[str, int]] = field(default_factory=set)
    _creating: asyncio.Lock = field(default_factory=asyncio.Lock)

    @contextlib.asynccontextmanager
    async def side(
        self, databases: int = 1, *, before: bool = False, ports: Mapping[str, int] | None = None
    ) -> AsyncIterator[Side]:
        """A replica that has delivered a job from each database. They are `db0`, `db1` …, on the servers in turn.

        A single one is given as `database.dsn`. The replica reaches those in `ports` through that port.
        """
        release, ledger = await asyncio.to_thread(_release, self.sandbox, before=before), Ledger(named=databases > 1)
        template = "before" if before else "tree"
        async with contextlib.AsyncExitStack() as stack:
            connections, dsns = {}, {}
            for number in range(databases):
                name, server = f"db{number}", self.servers[number % len(self.servers)]
                async with self._creating:
                    await self._prepare(release, server, template)
                    dsn = await stack.enter_async_context(copy_of(server, template, f"side_{next(_NUMBERS)}"))
                connections[name] = await stack.enter_async_context(connected(dsn))
                dsns[name] = make_conninfo(dsn, port=(ports or {}).get(name))
            program = self._configured(release, dsns, await stack.enter_async_context(ledger.served()))
            side = Side(connections, ledger, program.start("run"), program.log)
            stack.push_async_callback(self._end, side)
            for name in connections:
                await side.commit(name)
            assert await side.drained(), f"a new replica has not served all databases: {side.log.read_text()[-2000:]}"
            yield side

    async def _end(self, side: Side) -> None:
        if side.replica.poll() is None and len(side.connections) > 1:
            self.memory_mib = max(self.memory_mib, peak_mib(side.replica.pid))
        side.replica.kill()
        await ended(self.sandbox, side.replica)
        ledger = side.ledger
        self.totals.update(
            delivered=ledger.arrived, lost=side.lost(), inversions=ledger.inversions, misnamed=ledger.misnamed
        )
        assert "_crashed" not in side.log.read_text(), side.log.read_text()[-2000:]

    async def _prepare(self, release: Program, server: Postgres, template: str) -> None:
        """Creates a database that `release` has migrated and synced, once on each server."""
        if (template, server.port) in self._templates:
            return
        dsn = await asyncio.to_thread(server.create_database, template)
        program = self._configured(release, {SINGLE: dsn}, "http://127.0.0.1/")  # neither command sends a request
        for verb in ("migrate", "sync"):
            await program.succeed(verb)
        self._templates.add((template, server.port))

    def _configured(self, release: Program, dsns: Mapping[str, str], url: str) -> Program:
        first, *others = dsns.values()
        destination = {"url": url, "secrets": [{"env": "BENCH_SECRET"}], "max_in_flight": SLOTS}
        settings = {
            **serving(dsns if others else {SINGLE: first}),
            "log": {"level": "warning"},
            "destinations": {NAME: destination, QUIET: destination},
        }
        file = self.sandbox.path / f"side_{next(_NUMBERS)}.yaml"
        write(file, settings)
        return replace(release, file=file)
