"""PostgreSQL runs out of disk space, either for the job tables or for the WAL."""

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
    """A 64 MiB tmpfs owned by the server's user. It disappears with this process's mount namespace."""
    disk = sandbox.path / "disk"
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size=64m,uid={NOBODY},gid={NOBODY},mode=700", "tmpfs", str(disk))
    return disk


async def test_no_job_is_lost_when_the_job_tablespace_is_full(disk: Path, traffic: Traffic, report) -> None:
    async with connected(traffic.dsn) as connection:
        await connection.execute(f"CREATE TABLESPACE small LOCATION '{disk}'".encode())
        await connection.execute(b"ALTER TABLE outbox.job SET TABLESPACE small")
        await connection.execute(b"ALTER TABLE outbox.attempt SET TABLESPACE small")
    await traffic.flows()
    async with connected(traffic.dsn) as connection, connection.transaction():
        # The open snapshot stops vacuum from freeing space, and the backlog ensures that a write needs a new page.
        await connection.execute(b"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await connection.execute(b"SELECT 1")
        await backlog(traffic)
        fill(disk / "ballast")
        await traffic.says("database_away")
        (disk / "ballast").unlink()
    report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
    report(await traffic.verify())
    await asyncio.to_thread(traffic.server.stop)
    run("umount", str(disk))


async def backlog(traffic: Traffic) -> None:
    """Inserts 500 jobs per destination."""
    async with connected(traffic.dsn) as connection:
        await connection.execute(
            b"INSERT INTO outbox.job (topic, payload) SELECT 'event', '{}' FROM generate_series(1, 500)"
        )


@pytest.mark.long
async def test_no_job_is_lost_when_the_wal_disk_is_full(disk: Path, traffic: Traffic, report) -> None:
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
    # PostgreSQL cannot create a new WAL segment, so it panics and shuts down.
    with pytest.raises(psycopg.OperationalError):
        await switched(traffic)
    (disk / "ballast").unlink()
    await asyncio.to_thread(server.kill)
    await asyncio.to_thread(server.start)
    report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
    report(await traffic.verify())
    await asyncio.to_thread(server.stop)
    run("umount", str(disk))


async def switched(traffic: Traffic) -> None:
    """Switches to new WAL segments until the server fails."""
    async with connected(traffic.dsn) as connection:
        while True:
            await connection.execute(b"SELECT pg_logical_emit_message(false, 'fault', ''), pg_switch_wal()")


def fill(file: Path) -> None:
    """Writes to `file` until the disk is full."""
    with file.open("wb", buffering=0) as ballast:
        try:
            while ballast.write(b"\0" * 8192):
                pass
        except OSError:
            return
