"""Runs one replica with an open file limit and its own database, against healthy, hanging and unreachable receivers."""

import contextlib
import socket
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.kit import cpu
from benchmarks.kit.arrivals import HANGING_PATH, Arrivals
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.databases import connected
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.queries import Connection, rows, value
from tests.support.waiting import eventually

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
    """Destination names by receiver behavior. The kinds are interleaved, both by name and in the configuration."""

    healthy: Sequence[str]
    hanging: Sequence[str] = ()
    refusing: Sequence[str] = ()


@dataclass
class Traffic:
    """Inserts jobs for a replica and measures it. `most_files` is the peak open file count that `count_files` saw."""

    destinations: Destinations
    connection: Connection
    arrivals: Arrivals
    replica: Replica
    most_files: int = 0
    _committed_s: dict[int, float] = field(default_factory=dict)

    async def commit(self, name: str, jobs: int = 1) -> list[int]:
        """Commits jobs for a destination, and returns their ids."""
        ids = [id_ for (id_,) in await rows(self.connection, _INSERT, [name], jobs)]
        self._committed_s |= dict.fromkeys(ids, time.monotonic())
        return ids

    async def waits_s(self, ids: Sequence[int], patience_s: float) -> list[float]:
        """Returns each job's seconds from commit to arrival. Jobs missing after `patience_s` count as arriving then."""
        at_s, until_s = self.arrivals.at_s, time.monotonic() + patience_s
        with contextlib.suppress(TimeoutError):
            await eventually(lambda: all(id_ in at_s for id_ in ids), within_s=patience_s)
        return [at_s.get(id_, until_s) - self._committed_s[id_] for id_ in ids]

    async def charged(self) -> int:
        """Returns the number of failed attempts at healthy destinations."""
        return await value(self.connection, _CHARGED, list(self.destinations.healthy))

    async def postgres_s(self) -> float:
        """Returns the CPU time used by the replica's PostgreSQL backends."""
        return sum(map(cpu.process_cpu_s, await value(self.connection, _BACKENDS)))

    def count_files(self) -> None:
        """Counts the replica's open files and updates `most_files`."""
        self.most_files = max(self.most_files, sum(1 for _ in Path(f"/proc/{self.replica.process.pid}/fd").iterdir()))


@contextlib.asynccontextmanager
async def start_traffic(
    sandbox: Sandbox,
    postgres: Postgres,
    destinations: Destinations,
    *,
    backlog: int,
    hard_limit: int,
    **groups: Mapping[str, object],
) -> AsyncIterator[Traffic]:
    """Inserts `backlog` jobs per broken destination, and starts a replica with a soft limit of 1,024 open files.

    It does not wait for the replica to be ready, so that the test and control runs start at nearly the same time.
    """
    folder = sandbox.path / f"crowd_{time.monotonic_ns()}"
    folder.mkdir()
    dsn = postgres.create_database(folder.name)
    await migrate(dsn)
    async with Arrivals() as arrivals, connected(dsn) as connection:
        with socket.socket() as refuses:
            refuses.bind(("127.0.0.1", 0))
            arrivals.hang = True
            urls = {
                **dict.fromkeys(destinations.healthy, arrivals.url("/")),
                **dict.fromkeys(destinations.hanging, arrivals.url(HANGING_PATH)),
                **dict.fromkeys(destinations.refusing, f"http://127.0.0.1:{refuses.getsockname()[1]}/"),
            }
            await connection.execute(_REGISTER, (list(urls),))
            await connection.execute(_INSERT, ([*destinations.hanging, *destinations.refusing], backlog))
            await connection.execute("VACUUM ANALYZE")
            async with Installation(sandbox, folder, dsn) as installation:
                installation.base_settings = {}
                installation.configure(_each(urls), **groups)
                limited = f"ulimit -Sn 1024 && ulimit -Hn {hard_limit} && exec"
                replica = await installation.spawn(shell=limited)
                yield Traffic(destinations, connection, arrivals, replica)


def _each(urls: Mapping[str, str]) -> dict[str, dict[str, object]]:
    """Returns the destination settings. Each gets its own `connection_max_age_s`, so that none share connections."""
    return {
        name: {"url": urls[name], "connection_max_age_s": 60 + number / 10_000}
        for number, name in enumerate(sorted(urls))
    }
