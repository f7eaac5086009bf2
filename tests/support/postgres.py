"""A private PostgreSQL cluster that tests can configure, crash and promote."""

import signal
from collections.abc import Mapping
from pathlib import Path

import psycopg
from psycopg import sql

from relay.local import postgres
from relay.local.sandbox import Sandbox
from tests.support.ports import free_port


class Postgres(postgres.Postgres):
    """The demo's cluster with `binaries` of another version and `options` for `postgres -c`.

    With `tcp` it also listens on 127.0.0.1, at a free port. New databases sort by ICU's `collation`, or else by bytes.
    """

    def __init__(
        self,
        sandbox: Sandbox,
        *,
        binaries: Path | None = None,
        options: Mapping[str, str] | None = None,
        tcp: bool = False,
        collation: str | None = None,
    ) -> None:
        super().__init__(sandbox, port=free_port() if tcp else None)
        self.binaries = binaries or self.binaries
        self.options.update(options or {})
        self.collation = collation

    def create_database(self, name: str, *, template: str | None = None) -> str:
        """Creates a database, as a copy of `template`, which must have no connections; returns its DSN."""
        names = sql.Identifier(name), sql.Identifier(template or ("template0" if self.collation else "template1"))
        statement = sql.SQL("CREATE DATABASE {} TEMPLATE {}").format(*names)
        if self.collation and not template:
            statement += sql.SQL(" LOCALE_PROVIDER icu ICU_LOCALE {}").format(self.collation)
        with psycopg.connect(self.dsn(), autocommit=True) as connection:
            # Copying the files takes half the CPU time of logging each page, but causes checkpoints.
            # PostgreSQL 14 always copies the files.
            has_cheap_checkpoints = self.options.get("fsync") == self.options.get("full_page_writes") == "off"
            if has_cheap_checkpoints and connection.info.server_version >= 150000:
                statement += sql.SQL(" STRATEGY FILE_COPY")
            connection.execute(statement)
        return self.dsn(name)

    def start(self, *, standby: bool = False) -> None:
        """Starts the server; a `standby` accepts no writes until it is promoted."""
        if standby:
            if not self.data_dir.exists():
                self._initialize()
            (self.data_dir / "standby.signal").touch()
        super().start()

    def kill(self) -> None:
        """Crash the server: every process ends at once, and the next start recovers from the WAL."""
        self._stop_with_signal(signal.SIGQUIT)

    def restart(self) -> None:
        """Stops and starts on the same address."""
        self.stop()
        self.start()
