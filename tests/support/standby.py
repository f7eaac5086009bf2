"""A PostgreSQL primary with a streaming standby, and a multi-host DSN that selects the writable server."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import psycopg

from relay.local.sandbox import NOBODY, Sandbox, is_root
from tests.support.environment import MAJOR, OPTIONS
from tests.support.latency_proxy import add_latency
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.waiting import eventually_sync

_STREAMING = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = %s"


@dataclass
class ReplicationPair:
    """A primary and its streaming standby. `far_ports` maps each server to the port that the other one connects to."""

    primary: Postgres
    standby: Postgres
    far_ports: dict[Postgres, int]

    def dsn(self, database: str) -> str:
        """Returns a multi-host DSN for `database` that connects to the current primary."""
        hosts = f"127.0.0.1:{self.primary.port},127.0.0.1:{self.standby.port}"
        return f"postgresql://postgres@{hosts}/{database}?target_session_attrs=read-write"

    def fail_over(self) -> None:
        """Crashes the primary permanently, and promotes the standby."""
        self.primary.kill()
        with psycopg.connect(self.standby.dsn(), autocommit=True) as connection:
            connection.execute("SELECT pg_promote()")

    def switch_over(self) -> None:
        """Swaps the primary and the standby, as in planned maintenance. The new standby is synchronous."""
        self.primary.stop()
        with psycopg.connect(self.standby.dsn(), autocommit=True) as connection:
            # Set this before promoting, so that no commit is acknowledged without a standby.
            _make_synchronous(connection)
            connection.execute("SELECT pg_promote()")
        self.primary, self.standby = self.standby, self.primary
        self.standby.options["primary_conninfo"] = _conninfo(self.far_ports[self.primary])
        self.standby.start(standby=True)
        _await_streaming(self.primary, "sync")

    def cut(self) -> None:
        """Stops replication, so that the standby receives no more WAL from the primary."""
        with psycopg.connect(self.standby.dsn(), autocommit=True) as connection:
            connection.execute("ALTER SYSTEM SET primary_conninfo = ''")
            connection.execute("SELECT pg_reload_conf()")
        with psycopg.connect(self.primary.dsn(), autocommit=True) as connection:
            eventually_sync(lambda: not connection.execute("SELECT FROM pg_stat_replication").fetchall())


@contextmanager
def replication_pair(*, synchronous: bool, round_trip_ms: float = 0) -> Iterator[ReplicationPair]:
    """Yields a streaming pair. With `synchronous`, synchronous commits wait for the standby's WAL flush."""
    # Enable fsync and full-page writes, so that a crashed primary cannot lose WAL that the standby has received.
    options = {**OPTIONS, "fsync": "on", "full_page_writes": "on", "hot_standby": "on", "wal_keep_size": "64MB"}
    with (
        Sandbox() as one,
        Sandbox() as two,
        Postgres(one, binaries=binaries(MAJOR), options=options, tcp=True) as primary,
    ):
        standby = Postgres(two, binaries=primary.binaries, options=options, tcp=True)
        with (
            add_latency(one, primary.port, round_trip_ms) as there,
            add_latency(two, standby.port, round_trip_ms) as back,
        ):
            _copy(there, standby, two)
            standby.start(standby=True)
            try:
                if synchronous:
                    with psycopg.connect(primary.dsn(), autocommit=True) as connection:
                        _make_synchronous(connection)
                _await_streaming(primary, "sync" if synchronous else "async")
                yield ReplicationPair(primary, standby, {primary: there, standby: back})
            finally:
                standby.stop()


def _conninfo(port: int) -> str:
    return f"host=127.0.0.1 port={port} user=postgres"


def _make_synchronous(connection: psycopg.Connection) -> None:
    connection.execute("ALTER SYSTEM SET synchronous_standby_names = '*'")
    connection.execute("SELECT pg_reload_conf()")


def _await_streaming(primary: Postgres, state: str) -> None:
    with psycopg.connect(primary.dsn(), autocommit=True) as connection:
        eventually_sync(lambda: connection.execute(_STREAMING, (state,)).fetchone() == (1,), "the standby to follow")


def _copy(port: int, standby: Postgres, sandbox: Sandbox) -> None:
    log = sandbox.path / "basebackup.log"
    copy = ["--pgdata", str(standby.data_dir), "--write-recovery-conf", "--checkpoint=fast", "--no-sync"]
    argv = ["--dbname", _conninfo(port), *copy]
    standby.data_dir.mkdir(mode=0o700)
    if is_root():
        os.chown(standby.data_dir, NOBODY, NOBODY)
    child = sandbox.start([str(standby.binaries / "pg_basebackup"), *argv], log=log, as_nobody=True)
    assert child.wait() == 0, log.read_text()
    sandbox.untrack(child)


async def fail_over(pair: ReplicationPair) -> None:
    """Runs `ReplicationPair.fail_over` in a thread, so that it does not block the event loop."""
    await asyncio.to_thread(pair.fail_over)
