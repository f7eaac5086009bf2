"""Sends a snapshot of a large table to a receiver, killing and resuming the snapshot command several times.

The run fails unless every row produces exactly one job.
"""

import time
from dataclasses import dataclass
from pprint import pp

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import fetch_arrivals, receiver
from benchmarks.kit.installations import running_replica, temp_installation
from benchmarks.kit.jobs import DESTINATION, connect, fetch_row
from benchmarks.kit.memory import status_kib
from tests.support.installation import Installation
from tests.support.program import environment_with
from tests.support.waiting import eventually

_FEW = 1_000
_KILLS = (0.25, 0.5, 0.75)
_TABLE = """
CREATE TABLE {name} (id bigint PRIMARY KEY, status text, note text);
INSERT INTO {name} SELECT n, 'paid', repeat('x', 200) FROM generate_series(1, {rows}) n;
ALTER TABLE {name} OWNER TO shop;
ANALYZE {name};
SELECT outbox.capture('{name}')
"""
_PROGRESS = """
SELECT coalesce((SELECT sent FROM outbox.snapshot WHERE topic = %s), 0),
       (SELECT count(*) FROM outbox.job WHERE status = 'pending'),
       ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'relay capture')
"""
_SUBSCRIBED = "SELECT count(*) FROM outbox.destination"
_JOBS = "SELECT count(*), count(DISTINCT entity_key) FROM outbox.job WHERE topic = 'many.created'"


@dataclass
class Peaks:
    """Peak memory in KiB of the command and its database session (without shared buffers), and the peak backlog."""

    command: int = 0
    session: int = 0
    backlog: int = 0


async def send(
    installation: Installation, connection: psycopg.Connection, table: str, peaks: Peaks, kill_at: float | None = None
) -> None:
    """Runs `relay capture snapshot` to completion, or kills it once `kill_at` rows have been sent."""
    command = await installation.spawn("snapshot", ("capture", "snapshot", table, "--user", "shop"))

    def is_done() -> bool:
        if not command.is_alive:
            return True
        sent, waiting, sessions = fetch_row(connection, _PROGRESS, table)
        peaks.command = max(peaks.command, status_kib(command.process.pid, "VmHWM"))
        peaks.session = max(peaks.session, 0, *(status_kib(pid, "RssAnon") for pid in sessions))
        peaks.backlog = max(peaks.backlog, waiting)
        return kill_at is not None and sent >= kill_at

    await eventually(is_done, within_s=None, every_s=0.05)
    if command.is_alive:
        await command.kill()
    else:
        assert await command.ended() == 0, command.log
        assert kill_at is None, "the snapshot ended before it could be killed: pass more rows"
    command.stray.clear()  # the command's plain text output is expected


async def measure(*, rows: int = 1_000_000) -> Figures:
    """Prints the results for the large table, and the memory usage for a table of 1,000 rows as a baseline."""
    few, many = Peaks(), Peaks()
    async with temp_installation() as installation:
        with connect(installation.dsn) as connection, receiver(0) as url:
            async with running_replica(
                installation, {DESTINATION: {"url": url, "topics": ["few.*", "many.*"], "max_in_flight": 64}}
            ):
                assert fetch_row(connection, _SUBSCRIBED) == (1,)
                connection.execute("CREATE ROLE shop LOGIN IN ROLE outbox_producer")
                for name, size in (("few", _FEW), ("many", rows)):
                    connection.execute(_TABLE.format(name=name, rows=size).encode())
                # The table's owner runs the command, and has no configuration file.
                installation.environment = environment_with(RELAY_DATABASE_DSN=installation.dsn)
                await send(installation, connection, "few", few)
                began_s = time.monotonic()
                for kill_at in (*(share * rows for share in _KILLS), None):
                    await send(installation, connection, "many", many, kill_at)
                jobs, keys = fetch_row(connection, _JOBS)
                await eventually(lambda: fetch_arrivals(url)[1] >= jobs + _FEW, within_s=None, every_s=0.2)
                took_s = time.monotonic() - began_s
    results = {
        "rows": rows,
        "kills": len(_KILLS),
        "missing": rows - keys,
        "repeated": jobs - keys,
        "seconds": round(took_s, 1),
        "highest_backlog": many.backlog,
        "command_mib": round(many.command / 1024, 1),
        "command_mib_for_1000_rows": round(few.command / 1024, 1),
        "session_mib": round(many.session / 1024, 1),
        "session_mib_for_1000_rows": round(few.session / 1024, 1),
    }
    pp(results)
    return {**results, "faults": [] if jobs == keys == rows else [f"{rows} rows became {jobs} jobs of {keys} entities"]}
