"""Runs Debian's pgbouncer in front of a test's database, by default in transaction mode."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import psycopg

from relay.local.sandbox import Sandbox
from tests.support.ports import free_port

PROGRAM = Path("/usr/sbin/pgbouncer")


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
    """Yields a DSN for `dsn` through the pooler, which accepts the user postgres and `users`.

    The server's other databases have their own names. `further` lines end the pooler's file.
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
    server = sandbox.start([str(PROGRAM), str(settings)], log=sandbox.path / f"pgbouncer-{port}.log", nobody=True)
    try:
        pooled = f"postgresql://postgres@127.0.0.1:{port}/pooled"
        _wait_until_ready(server, pooled)
        yield pooled
    finally:
        server.terminate()
        server.wait()
        sandbox.forget(server)


def _wait_until_ready(server: "subprocess.Popen[bytes]", dsn: str) -> None:
    while True:
        assert server.poll() is None, "pgbouncer did not start"
        try:
            psycopg.connect(dsn).close()
        except psycopg.OperationalError:
            continue
        return
