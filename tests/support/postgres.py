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

    With `tcp` it also listens on 127.0.0.1, at a free port.
    """

    def __init__(
        self,
        sandbox: Sandbox,
        *,
        binaries: Path | None = None,
        options: Mapping[str, str] | None = None,
        tcp: bool = False,
    ) -> None:
        super().__init__(sandbox, port=free_port() if tcp else None)
        self.binaries = binaries or self.binaries
        self.options.update(options or {})

    def create_database(self, name: str, *, template: str | None = None) -> str:
        """Creates a database, as a copy of `template`, which must have no connections; returns its DSN."""
        if template is None:
            return super().create_database(name)
        statement = sql.SQL("CREATE DATABASE {} TEMPLATE {}").format(sql.Identifier(name), sql.Identifier(template))
        with psycopg.connect(self.dsn(), autocommit=True) as connection:
            connection.execute(statement)
        return self.dsn(name)

    def start(self, *, standby: bool = False) -> None:
        """Starts the server; a `standby` accepts no writes until it is promoted."""
        if standby:
            if not self.home.exists():
                self._initialise()
            (self.home / "standby.signal").touch()
        super().start()

    def kill(self) -> None:
        """Crash the server: every process ends at once, and the next start recovers from the WAL."""
        self._end(signal.SIGQUIT)

    def restart(self) -> None:
        """Stops and starts on the same address."""
        self.stop()
        self.start()
