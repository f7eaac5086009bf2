"""One replica with a limit of open files, in a database of its own, beside receivers that answer, hang and refuse."""

import asyncio
import contextlib
import json
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg

from benchmarks import cpu
from benchmarks.arrivals import HANGING, Arrivals
from benchmarks.stage import ENVIRONMENT
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

PATIENCE_S = 90.0
_REGISTER = "INSERT INTO outbox.destination (name) SELECT unnest(%s::text[])"
_INSERT = """
INSERT INTO outbox.job (topic, destination, payload)
SELECT 't', name, '{}' FROM unnest(%s::text[]) name, generate_series(1, %s)
RETURNING id
"""
_BACKENDS = (
    "SELECT array_agg(pid) FROM pg_stat_activity WHERE datname = current_catalog AND application_name ^@ 'relay '"
)
_CHARGED = "SELECT count(*) FROM outbox.attempt a JOIN outbox.job j ON j.id = a.job_id WHERE j.destination = ANY (%s)"


@dataclass(frozen=True)
class Destinations:
    """The names of each kind. The kinds are mixed in the configuration, and in the order of their names."""

    healthy: Sequence[str]
    hanging: Sequence[str] = ()
    refusing: Sequence[str] = ()


@dataclass
class Run:
    """A running replica. `most_files` is the largest number of its open files that `count_files` has seen."""

    destinations: Destinations
    connection: psycopg.AsyncConnection
    arrivals: Arrivals
    process: subprocess.Popen[bytes]
    log: Path
    most_files: int = 0
    _committed_s: dict[int, float] = field(default_factory=dict)

    async def value(self, query: str, *parameters: object) -> Any:
        """The one value of a query."""
        [(found,)] = await (await self.connection.execute(query.encode(), parameters or None)).fetchall()
        return found

    async def until(self, query: str, *parameters: object) -> None:
        """Returns when the query is true."""
        async with asyncio.timeout(PATIENCE_S):
            while not await self.value(query, *parameters):
                assert self.process.poll() is None, self.log.read_text()[-2000:]
                await asyncio.sleep(0.1)

    async def commit(self, name: str, jobs: int = 1) -> list[int]:
        """Commits jobs for a destination, and returns their ids."""
        ids = [id_ for (id_,) in await (await self.connection.execute(_INSERT, ([name], jobs))).fetchall()]
        self._committed_s |= dict.fromkeys(ids, time.monotonic())
        return ids

    async def waits_s(self, ids: Sequence[int], patience_s: float) -> list[float]:
        """The seconds from commit to receiver. A job that is missing after `patience_s` counts as arriving then."""
        at_s, until_s = self.arrivals.at_s, time.monotonic() + patience_s
        while not all(id_ in at_s for id_ in ids) and time.monotonic() < until_s:
            await asyncio.sleep(0.02)
        return [at_s.get(id_, until_s) - self._committed_s[id_] for id_ in ids]

    async def charged(self) -> int:
        """The failed attempts of healthy destinations."""
        return await self.value(_CHARGED, list(self.destinations.healthy))

    async def postgres_s(self) -> float:
        """The CPU time of the replica's sessions."""
        return sum(map(cpu.process_s, await self.value(_BACKENDS)))

    def count_files(self) -> None:
        """Updates `most_files`."""
        self.most_files = max(self.most_files, sum(1 for _ in Path(f"/proc/{self.process.pid}/fd").iterdir()))


@contextlib.asynccontextmanager
async def running(
    sandbox: Sandbox,
    postgres: Postgres,
    destinations: Destinations,
    *,
    backlog: int,
    hard_limit: int,
    defaults: Mapping[str, object] | None = None,
) -> AsyncIterator[Run]:
    """Starts a replica with a soft limit of 1,024 files. Each broken destination has `backlog` due jobs by then."""
    database = f"crowd_{time.monotonic_ns()}"
    dsn = postgres.create_database(database)
    await migrate(dsn)
    async with Arrivals() as arrivals, await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        with socket.socket() as refuses:
            refuses.bind(("127.0.0.1", 0))
            arrivals.hang = True
            urls = {
                **dict.fromkeys(destinations.healthy, arrivals.url("/")),
                **dict.fromkeys(destinations.hanging, arrivals.url(HANGING)),
                **dict.fromkeys(destinations.refusing, f"http://127.0.0.1:{refuses.getsockname()[1]}/"),
            }
            await connection.execute(_REGISTER, (list(urls),))
            await connection.execute(_INSERT, ([*destinations.hanging, *destinations.refusing], backlog))
            await connection.execute("VACUUM ANALYZE")
            file, log = sandbox.path / f"{database}.yaml", sandbox.path / f"{database}.log"
            file.write_text(json.dumps({"database": {"dsn": dsn}, "defaults": defaults, "destinations": _each(urls)}))
            shell = f'ulimit -Sn 1024 && ulimit -Hn {hard_limit} && exec "$0" -m relay -c "$1" run'
            process = sandbox.start(["sh", "-c", shell, sys.executable, str(file)], log=log, env=ENVIRONMENT)
            try:
                yield Run(destinations, connection, arrivals, process, log)
                assert "_crashed" not in log.read_text(), log.read_text()[-2000:]
            finally:
                process.kill()  # a drain would wait for the receivers that hang
                process.wait()
                sandbox.forget(process)


def _each(urls: Mapping[str, str]) -> dict[str, object]:
    """Destinations with different maximum ages share no connections, as if each had a host of its own."""
    return {
        name: {"url": urls[name], "secrets": [{"env": "BENCH_SECRET"}], "connection_max_age_s": 60 + number / 10_000}
        for number, name in enumerate(sorted(urls))
    }
