"""Runs Debian's pgbouncer in front of a test's database, by default in transaction mode."""

import re
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache

import psycopg

from relay.database.schema.upgrade import build_script
from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from tests.support import external_tools
from tests.support.ports import free_port
from tests.support.waiting import eventually_sync

#: A value for `further`: two server connections used round-robin, so consecutive transactions use different sessions.
TWO_SESSIONS = "default_pool_size = 2\nserver_round_robin = 1\n"

_STATE = """
    SELECT 'setting ' || name || ' = ' || setting FROM pg_settings
     WHERE source = 'session' AND setting <> reset_val AND name <> 'application_name'
    UNION ALL SELECT 'setting ' || name FROM unnest(%s::text[]) AS name WHERE current_setting(name, true) <> ''
    UNION ALL SELECT 'role ' || current_setting('role') WHERE current_setting('role') <> 'none'
    UNION ALL SELECT 'advisory lock ' || objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
    UNION ALL SELECT 'temporary ' || pg_describe_object(classid, objid, 0) FROM pg_depend
     WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()
    UNION ALL SELECT 'channel ' || pg_listening_channels()
    UNION ALL SELECT 'prepared statement ' || name FROM pg_prepared_statements
    UNION ALL SELECT 'cursor ' || name FROM pg_cursors WHERE is_holdable
"""


@contextmanager
def pgbouncer(
    sandbox: Sandbox,
    dsn: str,
    users: Sequence[str] = (),
    mode: str = "transaction",
    *,
    further: str = "",
    port: int = 0,
) -> Iterator[str]:
    """Starts PgBouncer, and yields a DSN that reaches `dsn` through it. It accepts the user postgres and `users`.

    The server's other databases are reachable under their own names. `further` is appended to the configuration file.
    """
    server_dsn = psycopg.conninfo.conninfo_to_dict(dsn)
    port, address = port or free_port(), f"host={server_dsn['host']} port={server_dsn['port']}"
    auth_file, settings = sandbox.path / f"users-{port}.txt", sandbox.path / f"pgbouncer-{port}.ini"
    auth_file.write_text("".join(f'"{user}" ""\n' for user in ("postgres", *users)))
    settings.write_text(
        f"[databases]\npooled = {address} dbname={server_dsn['dbname']}\n* = {address}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        f"auth_type = trust\nauth_file = {auth_file}\npool_mode = {mode}\n"
        # Reconnect to a restarted database after 1 s instead of 15 s.
        f"server_login_retry = 1\nmax_client_conn = 500\n{further}"
    )
    argv = [external_tools.require("pgbouncer"), str(settings)]
    server = sandbox.start(argv, log=sandbox.path / f"pgbouncer-{port}.log", as_nobody=True)
    try:
        pooled = f"postgresql://postgres@127.0.0.1:{port}/pooled"
        _wait_until_ready(server, pooled)
        yield pooled
    finally:
        server.terminate()
        server.wait()
        sandbox.untrack(server)


async def leaked_session_state(dsn: str) -> list[list[str]]:
    """Returns the leftover session state of both server sessions behind a pooler that uses `TWO_SESSIONS`."""
    async with (
        await psycopg.AsyncConnection.connect(dsn) as one,
        await psycopg.AsyncConnection.connect(dsn) as other,
    ):
        # The first transaction stays open, so the second gets the other session.
        cursors = [await client.execute(_STATE, [_own_settings()]) for client in (one, other)]
        return sorted([[each for (each,) in await cursor.fetchall()] for cursor in cursors])


@cache
def _own_settings() -> list[str]:
    """Returns the dotted setting names in the relay's SQL. pg_settings omits custom and unloaded extension settings."""
    text = build_script() + b"".join(SQL.values()).decode()
    names = set(re.findall(r"(?:set_config\('|current_setting\('|SET LOCAL )(\w+\.\w+)", text))
    # The relay only reads this setting, which the test servers define for every session.
    return sorted(names - {"outbox.trust_relay"})


def _wait_until_ready(server: subprocess.Popen[bytes], dsn: str) -> None:
    def connects() -> bool:
        assert server.poll() is None, "pgbouncer did not start"
        try:
            psycopg.connect(dsn).close()
        except psycopg.OperationalError:
            return False
        return True

    eventually_sync(connects, "pgbouncer")
