"""The application's PostgreSQL server, which runs outside the cluster."""

from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo

from relay.local.sandbox import Sandbox
from tests.release.cluster.page import PAGE
from tests.support.markdown import snippet
from tests.support.ports import free_port
from tests.support.postgres import Postgres

# The superuser has no password, so it cannot connect over TCP.
ACCESS = "local all all trust\nhost all all all scram-sha-256\n"


class Database:
    """A server with the database `app` and the guide's roles. Pods reach it at `address`. It stops with `sandbox`."""

    def __init__(self, sandbox: Sandbox, address: str) -> None:
        access = sandbox.path / "pg_hba.conf"
        access.write_text(ACCESS)
        access.chmod(0o644)
        self._server = Postgres(sandbox, options={"fsync": "off", "listen_addresses": address, "hba_file": str(access)})
        self._server.port = free_port()
        self._server.start()
        self.host, self.port = address, self._server.port
        self.execute("CREATE DATABASE app", "postgres")
        self.execute("CREATE ROLE shop LOGIN")
        self.execute(snippet(PAGE, "sql install"))

    def dsn(self, database: str = "app", user: str = "postgres") -> str:
        """Returns the connection string for the test process, which uses the Unix socket."""
        return make_conninfo(self._server.dsn(database), user=user, port=self.port)

    def execute(self, statement: str, database: str = "app") -> list[Any]:
        """Runs SQL as the superuser, and returns the first column of its rows."""
        with psycopg.connect(self.dsn(database), autocommit=True) as connection:
            cursor = connection.execute(statement.encode())
            return [row[0] for row in cursor] if cursor.description else []
