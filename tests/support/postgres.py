"""A private PostgreSQL cluster that tests can configure, crash and promote."""

import os
import shutil
import signal
from collections.abc import Mapping
from pathlib import Path

import psycopg
from psycopg import sql

from relay.local import postgres
from relay.local.sandbox import NOBODY, Sandbox, is_root, log_tail
from tests.support.cache import CACHE, ensure_cached
from tests.support.ports import free_port
from tests.support.queries import SMALL_IDS_SQL

# A new session spends much of its CPU time on page faults and dynamic linking. These variables make glibc back the heap
# with transparent huge pages, and resolve all symbols before the server forks.
_QUICK_SESSION_VARIABLES = {
    "GLIBC_TUNABLES": f"glibc.malloc.hugetlb=1:glibc.malloc.top_pad={16 * 2**20}",
    "LD_BIND_NOW": "1",
}


class Postgres(postgres.Postgres):
    """Extends the demo's cluster with `binaries` of another version and `options` for `postgres -c`.

    With `tcp`, the server also listens on a free port of 127.0.0.1. New databases use the ICU locale `collation`, or
    bytewise ordering by default. `quick_sessions` saves CPU time in each new session but uses more memory, so
    benchmarks and stress tests leave it off.
    """

    def __init__(
        self,
        sandbox: Sandbox,
        *,
        binaries: Path | None = None,
        options: Mapping[str, str] | None = None,
        tcp: bool = False,
        collation: str | None = None,
        quick_sessions: bool = False,
    ) -> None:
        super().__init__(sandbox, port=free_port() if tcp else None)
        self.binaries = binaries or self.binaries
        if quick_sessions:
            self.environment |= _QUICK_SESSION_VARIABLES
            self.options["shared_preload_libraries"] = "plpgsql"
        self.options.update(options or {})
        self.collation = collation

    def create_database(self, name: str, *, template: str | None = None) -> str:
        """Creates a database and returns its DSN. The optional `template` database must have no connections.

        In a copy of an outbox, job ids continue instead of advancing to the clock, so that tests can refer to them.
        """
        names = sql.Identifier(name), sql.Identifier(template or ("template0" if self.collation else "template1"))
        statement = sql.SQL("CREATE DATABASE {} TEMPLATE {}").format(*names)
        if self.collation and not template:
            statement += sql.SQL(" LOCALE_PROVIDER icu ICU_LOCALE {}").format(self.collation)
        with psycopg.connect(self.dsn(), autocommit=True) as connection:
            # FILE_COPY takes half the CPU time of WAL_LOG, but forces checkpoints. PostgreSQL 14 always copies files.
            has_cheap_checkpoints = self.options.get("fsync") == self.options.get("full_page_writes") == "off"
            if has_cheap_checkpoints and connection.info.server_version >= 150000:
                statement += sql.SQL(" STRATEGY FILE_COPY")
            connection.execute(statement)
        if template:
            with psycopg.connect(self.dsn(name), autocommit=True) as connection:
                if connection.execute("SELECT to_regclass('outbox.job_id_stamp')").fetchone() != (None,):
                    connection.execute(SMALL_IDS_SQL)
        return self.dsn(name)

    def start(self, *, standby: bool = False) -> None:
        """Starts the server; a `standby` accepts no writes until it is promoted."""
        if standby:
            if not self.data_dir.exists():
                self._initialize()
            (self.data_dir / "standby.signal").touch()
        super().start()

    def _run_initdb(self) -> None:
        """Copies a cached new cluster, which is much faster than initdb. Servers with `fsync` still run initdb."""
        run_initdb = super()._run_initdb
        if self.options.get("fsync") != "off":
            run_initdb()
            return

        def fill(folder: Path) -> None:
            run_initdb()
            shutil.copytree(self.data_dir, folder / "data")

        program = (self.binaries / "postgres").stat()
        cached = ensure_cached(CACHE / "initdb" / f"{program.st_size}-{program.st_mtime_ns}", fill)
        shutil.copytree(cached / "data", self.data_dir, copy_function=shutil.copy, dirs_exist_ok=True)
        if is_root():
            for path in (self.data_dir, *self.data_dir.rglob("*")):
                os.chown(path, NOBODY, NOBODY)

    def kill(self) -> None:
        """Crashes the server with an immediate shutdown, so that the next start runs WAL recovery."""
        self._stop_with_signal(signal.SIGQUIT)

    def restart(self) -> None:
        """Restarts the server on the same address."""
        self.stop()
        self.start()

    def run_tool(self, program: str, *arguments: str) -> None:
        """Runs a PostgreSQL program, such as pg_upgrade, for this cluster. Asserts that it succeeds."""
        log = self._sandbox.path / f"{program}.log"
        variables = {"PGDATA": str(self.data_dir), "PGHOST": str(self.data_dir), "PGPORT": str(self.port)}
        variables |= {"PGUSER": "postgres", "LC_ALL": "C", "PATH": os.environ["PATH"]}
        # pg_upgrade needs a working directory that the server's user can write to.
        argv = ["sh", "-c", 'cd "$PGDATA" && exec "$0" "$@"', str(self.binaries / program), *arguments]
        child = self._sandbox.start(argv, log=log, env=variables, as_nobody=True)
        code = child.wait()
        self._sandbox.untrack(child)
        assert code == 0, log_tail(log)
