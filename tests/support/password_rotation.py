"""A database user whose password changes while replicas run."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg
from psycopg import sql

USER = "relay_rotated"


class PasswordRotation:
    """Changes the password of a database user, in the server and in a password file."""

    def __init__(self, admin: psycopg.Connection, file: Path) -> None:
        self.file = file
        self._admin = admin
        self._number = 0

    def dsn(self, dsn: str) -> str:
        """Returns a superuser DSN rewritten for this user, without a password."""
        return dsn.replace("postgres@", f"{USER}@")

    def change(self) -> str:
        """Changes the password only in the database, ends the user's sessions, and returns the new password."""
        password = self._set_password()
        self.end_sessions()
        return password

    def rotate(self) -> None:
        """Changes the password in the database and in the file, and only then ends the user's sessions."""
        self.file.write_text(self._set_password())
        self.end_sessions()

    def _set_password(self) -> str:
        self._number += 1
        password = f"a 'quoted' \\ one@{self._number}"
        change = sql.SQL("ALTER ROLE {} PASSWORD {}").format(sql.Identifier(USER), sql.Literal(password))
        self._admin.execute(change)
        return password

    def end_sessions(self) -> None:
        """Terminates the user's sessions. It can miss a session that is still connecting."""
        self._admin.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", (USER,))


@contextmanager
def rotating_password(database: str, file: Path) -> Iterator[PasswordRotation]:
    """Creates a user in the `outbox_relay` role, with its password in `file`. Other users keep trust authentication."""
    with psycopg.connect(database, autocommit=True) as admin:
        [[access]] = admin.execute("SHOW hba_file").fetchall()
        before = Path(access).read_text()
        Path(access).write_text(f"host all {USER} 127.0.0.1/32 scram-sha-256\n{before}")
        admin.execute("SELECT pg_reload_conf()")
        admin.execute(f"CREATE ROLE {USER} LOGIN IN ROLE outbox_relay".encode())
        rotation = PasswordRotation(admin, file)
        file.write_text(rotation.change())
        yield rotation
        Path(access).write_text(before)
        admin.execute("SELECT pg_reload_conf()")
        admin.execute(f"DROP ROLE {USER}".encode())
