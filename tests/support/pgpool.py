"""Runs Debian's pgpool-II in front of a test's database."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from relay.local.sandbox import NOBODY, Sandbox, is_root
from tests.support import external_tools
from tests.support.ports import free_port


@contextmanager
def pgpool(sandbox: Sandbox, dsn: str) -> Iterator[str]:
    """Starts Pgpool-II in front of the single server in `dsn`, and yields a DSN that connects through it."""
    server = psycopg.conninfo.conninfo_to_dict(dsn)
    port = free_port()
    folder = sandbox.path / f"pgpool-{port}"
    folder.mkdir()
    if is_root():
        os.chown(folder, NOBODY, NOBODY)
    settings, access = folder / "pgpool.conf", folder / "pool_hba.conf"
    # These are the settings that docs/deploy/managed-postgresql.md recommends for a single server.
    settings.write_text(
        f"backend_clustering_mode = 'raw'\nlisten_addresses = '127.0.0.1'\nport = {port}\n"
        f"socket_dir = '{folder}'\npcp_socket_dir = '{folder}'\npcp_port = {free_port()}\n"
        f"pid_file_name = '{folder}/pgpool.pid'\nlogdir = '{folder}'\n"
        f"backend_hostname0 = '{server['host']}'\nbackend_port0 = {server['port']}\nbackend_weight0 = 1\n"
        "sr_check_user = 'postgres'\nsr_check_period = 0\nhealth_check_period = 0\n"
        "failover_on_backend_error = off\n"
    )
    access.write_text("host all all 127.0.0.1/32 trust\n")
    log = sandbox.path / f"pgpool-{port}.log"
    argv = [external_tools.require("pgpool"), "-n", "-f", str(settings), "-a", str(access)]
    process = sandbox.start(argv, log=log, as_nobody=True)
    try:
        pooled = f"postgresql://postgres@127.0.0.1:{port}/{server['dbname']}"
        while True:
            assert process.poll() is None, log.read_text()
            try:
                psycopg.connect(pooled).close()
            except psycopg.OperationalError:
                continue
            break
        yield pooled
    finally:
        process.terminate()
        process.wait()
        sandbox.untrack(process)
