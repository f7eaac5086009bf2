"""A side in a database of its own, on a server that counts its statements."""

import json
import os
import re
import signal
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import psycopg

from benchmarks.kit import cpu
from benchmarks.kit.sides import SLOTS, Side
from benchmarks.peers.verbs import Job
from relay.local.sandbox import Sandbox
from tests.support import postgres_versions
from tests.support.postgres import Postgres
from tests.support.program import ROOT
from tests.support.waiting import eventually_sync

ENVIRONMENT = {
    # The relay refuses a variable with its prefix that names no setting.
    **{name: value for name, value in os.environ.items() if not name.startswith("RELAY_TEST_")},
    "BENCH_SECRET": "whsec_c2VjcmV0LWZvci10aGUtYmVuY2htYXJrLW9ubHk=",
    "PYTHONPATH": str(ROOT),
}
# A server that waits for the disk. Checkpoints come when the benchmark wants them, not when it happens to last longer.
OPTIONS = {
    "shared_preload_libraries": "pg_stat_statements",
    "pg_stat_statements.max": "50000",  # each database adds hundreds; above the limit counts are lost
    "max_wal_size": "8GB",
    "checkpoint_timeout": "1h",
    "max_connections": "300",
}
# Only the side connects as postgres. BEGIN, SET and COMMIT count as statements. The check of a foreign key does not: it
# runs as the table's owner, even for the producer's INSERT.
_USED = b"""
SELECT coalesce(sum(s.calls), 0)::bigint, coalesce(sum(s.calls) FILTER (WHERE s.query ILIKE %s), 0)::bigint,
       coalesce(sum(s.shared_blks_hit + s.shared_blks_read), 0)::bigint,
       pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint
  FROM pg_stat_statements s
 WHERE s.dbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
   AND s.userid = 'postgres'::regrole AND s.query NOT LIKE 'SELECT %% FROM ONLY %%'
"""
MajorOption = Annotated[str, "a major version of PostgreSQL, or the demo's"]
WARM_UP = 4  # jobs for each slot
_JOBS_AT_ONCE, _BYTES_AT_ONCE = 1_000, 16 << 20


@dataclass(frozen=True)
class DatabaseUsage:
    """A side's statements, the claims among them, and its pages; and the WAL of the whole server."""

    statements: int
    claims: int
    buffers: int
    wal_bytes: int

    def since(self, before: "DatabaseUsage") -> "DatabaseUsage":
        """The difference."""
        return DatabaseUsage(
            self.statements - before.statements, self.claims - before.claims, self.buffers - before.buffers,
            self.wal_bytes - before.wal_bytes,
        )  # fmt: skip


class SideRunner:
    """One side in a fresh database, with what it takes to fill it, start it and look at it."""

    def __init__(self, sandbox: Sandbox, postgres: Postgres, side: Side) -> None:
        self.side = side
        self._sandbox = sandbox
        self.database = f"side_{time.monotonic_ns()}"
        self.dsn = postgres.create_database(self.database)
        self._log = sandbox.path / f"{self.database}.log"
        self.environment = {
            **ENVIRONMENT, "PYTHONPATH": str(side.root), "BENCH_HOME": str(sandbox.path), "BENCH_LANES": side.lanes,
            **side.environment,
        }  # fmt: skip
        subprocess.run([*side.program(), "prepare", self.dsn], env=self.environment, cwd=side.root, check=True)

    def insert(self, jobs: int, payload_bytes: int) -> None:
        """Commits jobs with payloads of this size."""
        payload = json.dumps("x" * (payload_bytes - 2))
        at_once = max(1, min(_JOBS_AT_ONCE, _BYTES_AT_ONCE // payload_bytes))
        with self.producer() as put:
            for start in range(0, jobs, at_once):
                put([(payload, self.key(number)) for number in range(start, min(jobs, start + at_once))])

    def key(self, number: int) -> str | None:
        """The entity key of the job with this number."""
        lanes = self.side.lanes
        return f"entity-{uuid.uuid4() if lanes == 'each' else number % int(lanes)}" if lanes else None

    @contextmanager
    def producer(self) -> Iterator[Callable[[Sequence[Job]], float]]:
        """Starts a process that inserts as the side's users do. A call commits jobs and returns the monotonic time."""
        dsn = self.dsn.replace("//postgres@", "//producer@")
        argv = [*self.side.program(), "put", dsn]
        with subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=self.environment, cwd=self.side.root
        ) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            lines, answers = process.stdin, process.stdout

            def put(jobs: Sequence[Job]) -> float:
                lines.write(json.dumps(jobs) + "\n")
                lines.flush()
                return float(answers.readline())

            yield put
        assert process.returncode == 0, f"the producer of {self.side.name} failed"

    def retain(self) -> None:
        """Deletes what the deliveries have left behind."""
        subprocess.run([*self.side.program(), "retain", self.dsn], env=self.environment, cwd=self.side.root, check=True)

    def connect(self) -> psycopg.Connection:
        """A connection in autocommit of a superuser that is not the side's own."""
        return psycopg.connect(self.dsn, autocommit=True, user="watcher")

    def used(self, connection: psycopg.Connection) -> DatabaseUsage:
        """Returns the counts until now."""
        [counts] = connection.execute(_USED, (self.side.claim,)).fetchall()
        return DatabaseUsage(*counts)

    @contextmanager
    def running(self, url: str, slots: int = SLOTS, *, warm_up: int = WARM_UP) -> Iterator[subprocess.Popen[bytes]]:
        """The side's process, once it has delivered `warm_up` times its slots, and has nothing to do."""
        self.insert(warm_up * slots, 500)
        dsn = self.dsn if self.side.port is None else re.sub(r":\d+/", f":{self.side.port}/", self.dsn)
        argv = [*self.side.program(), "run", dsn, url, str(slots)]
        process = self._sandbox.start(argv, env=self.environment, log=self._log)
        try:
            with self.connect() as connection:
                self.drained(connection, process)
            yield process
        finally:
            process.send_signal(signal.SIGCONT)
            process.terminate()
            code = process.wait()
            self._sandbox.untrack(process)
        assert code in {0, -signal.SIGTERM}, f"{self.side.name} failed with {code}: {self._log.read_text()[-2000:]}"

    def drained(self, connection: psycopg.Connection, process: subprocess.Popen[bytes]) -> None:
        """Returns when every job is delivered and recorded."""

        def is_drained() -> bool:
            if connection.execute(self.side.left.encode()).fetchone() == (0,):
                return True
            assert process.poll() is None, f"{self.side.name} ended early: {self._log.read_text()[-2000:]}"
            return False

        eventually_sync(is_drained, within_s=None, every_s=0.02)


@contextmanager
def instrumented_postgres(
    sandbox: Sandbox,
    *,
    core: int | None = None,
    major: str = "embedded",
    binaries: Path | None = None,
    options: Mapping[str, str] = OPTIONS,
) -> Iterator[Postgres]:
    """A durable PostgreSQL that counts statements and has roles for producers and for whoever watches.

    On one `core` where named; `major` is another version than the demo's, and `binaries` another build.
    """
    with Postgres(
        sandbox, tcp=True, options=options, binaries=binaries or postgres_versions.binaries(major)
    ) as postgres:
        # What is in template1 is in every database that is made.
        with psycopg.connect(postgres.dsn("template1"), autocommit=True) as connection:
            connection.execute("CREATE ROLE watcher SUPERUSER LOGIN")
            connection.execute("CREATE ROLE producer SUPERUSER LOGIN")
            connection.execute("CREATE EXTENSION pg_stat_statements")
        if core is not None:
            assert postgres.pid is not None
            for child in (postgres.pid, *cpu.child_pids(postgres.pid)):
                with suppress(ProcessLookupError):  # one may have ended meanwhile
                    os.sched_setaffinity(child, {core})  # those that come later inherit it
        yield postgres
        postgres.kill()  # its files are removed next, so there is nothing to write out


@contextmanager
def without_autovacuum(connection: psycopg.Connection) -> Iterator[None]:
    """Autovacuum also visits the databases of earlier sides. One visit can cost as much as a whole measurement."""
    connection.execute("ALTER SYSTEM SET autovacuum = off")
    connection.execute("SELECT pg_reload_conf()")
    try:
        yield
    finally:
        connection.execute("ALTER SYSTEM RESET autovacuum")
        connection.execute("SELECT pg_reload_conf()")
