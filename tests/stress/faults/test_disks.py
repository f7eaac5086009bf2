"""Disks of PostgreSQL that are full: that of the jobs, and that of its log."""

import asyncio
import shutil
from pathlib import Path

import psycopg
import pytest

from relay.local.sandbox import NOBODY, Sandbox
from tests.stress.faults.namespace import run
from tests.stress.faults.traffic import DATABASE_RECOVERY_S, Traffic
from tests.support.databases import connected

pytestmark = [pytest.mark.timed, pytest.mark.timeout(300)]


@pytest.fixture
def disk(sandbox: Sandbox) -> Path:
    """A disk of 64 MiB that belongs to the server's user; it goes with this process's mounts."""
    disk = sandbox.path / "disk"
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size=64m,uid={NOBODY},gid={NOBODY},mode=700", "tmpfs", str(disk))
    return disk


async def test_nothing_is_lost_when_the_disk_of_the_jobs_is_full(disk: Path, traffic: Traffic, report) -> None:
    async with connected(traffic.dsn) as connection:
        await connection.execute(f"CREATE TABLESPACE small LOCATION '{disk}'".encode())
        await connection.execute(b"ALTER TABLE outbox.job SET TABLESPACE small")
        await connection.execute(b"ALTER TABLE outbox.attempt SET TABLESPACE small")
    await traffic.flows()
    async with connected(traffic.dsn) as connection, connection.transaction():
        # What this could still see makes no room, and there is enough to do for a job without room to come.
        await connection.execute(b"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await connection.execute(b"SELECT 1")
        await backlog(traffic)
        fill(disk / "ballast")
        await traffic.says("database_away")
        (disk / "ballast").unlink()
    report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
    report(await traffic.judged())
    await asyncio.to_thread(traffic.server.stop)
    run("umount", str(disk))


async def backlog(traffic: Traffic) -> None:
    """Five hundred jobs for each destination."""
    async with connected(traffic.dsn) as connection:
        await connection.execute(
            b"INSERT INTO outbox.job (topic, payload) SELECT 'event', '{}' FROM generate_series(1, 500)"
        )


@pytest.mark.long
async def test_nothing_is_lost_when_the_disk_of_the_log_is_full(disk: Path, traffic: Traffic, report) -> None:
    await traffic.flows()
    server = traffic.server
    await asyncio.to_thread(server.stop)
    log = server.data_dir / "pg_wal"
    run("cp", "-a", str(log), str(disk / "log"))
    shutil.rmtree(log)
    log.symlink_to(disk / "log")
    await asyncio.to_thread(server.start)
    await traffic.flows()
    fill(disk / "ballast")
    # It needs a new segment, finds no room for it, and ends itself: what it cannot log it must not do.
    with pytest.raises(psycopg.OperationalError):
        await switched(traffic)
    (disk / "ballast").unlink()
    await asyncio.to_thread(server.kill)
    await asyncio.to_thread(server.start)
    report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
    report(await traffic.judged())
    await asyncio.to_thread(server.stop)
    run("umount", str(disk))


async def switched(traffic: Traffic) -> None:
    """Begins one segment of the log after the other."""
    async with connected(traffic.dsn) as connection:
        while True:
            await connection.execute(b"SELECT pg_logical_emit_message(false, 'fault', ''), pg_switch_wal()")


def fill(file: Path) -> None:
    """Writes until nothing more goes in."""
    with file.open("wb", buffering=0) as ballast:
        try:
            while ballast.write(b"\0" * 8192):
                pass
        except OSError:
            return
