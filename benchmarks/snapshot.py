"""Sends a snapshot of a large table to a receiver, kills the command on the way, and continues it.

Prints one line of JSON. Exit code 1 if a row has no job or several, if more jobs waited than the backlog allows, or if
the command or its session at the server needs a fifth more memory than for a table of 1,000 rows.
"""

import argparse
import json
import re
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg

from benchmarks.counter import arrived
from benchmarks.jobs import NAME
from benchmarks.rig import Rig
from benchmarks.stage import ENVIRONMENT
from relay.local.sandbox import Sandbox
from relay.operator.captures.snapshot import BACKLOG
from tests.support.postgres import Postgres

_FEW = 1_000
_KILLS = (0.25, 0.5, 0.75)
_GROWTH = 1.2
_TABLE = """
CREATE TABLE {name} (id bigint PRIMARY KEY, status text, note text);
INSERT INTO {name} SELECT n, 'paid', repeat('x', 200) FROM generate_series(1, {rows}) n;
ALTER TABLE {name} OWNER TO shop;
ANALYZE {name};
SELECT outbox.capture('{name}')
"""
_LOOK = """
SELECT coalesce((SELECT sent FROM outbox.snapshot WHERE topic = %s), 0),
       (SELECT count(*) FROM outbox.job WHERE status = 'pending'),
       ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'relay capture')
"""
_SUBSCRIBED = "SELECT count(*) FROM outbox.destination"
_JOBS = "SELECT count(*), count(DISTINCT entity_key) FROM outbox.job WHERE topic = 'many.created'"


@dataclass
class Peaks:
    """The highest values seen, memory in KiB. That of the session leaves out PostgreSQL's shared buffers."""

    command: int = 0
    session: int = 0
    backlog: int = 0


def _kib(pid: int, field: str) -> int:
    """Returns 0 if the process has ended."""
    with suppress(OSError):
        if found := re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            return int(found[1])
    return 0


def send(rig: Rig, connection: psycopg.Connection, table: str, peaks: Peaks, kill_at: float | None = None) -> None:
    """Runs the command to its end, or kills it when the snapshot has sent `kill_at` rows."""
    command = [sys.executable, "-m", "relay", "capture", "snapshot", table, "--user", "shop"]
    with subprocess.Popen(command, env={**ENVIRONMENT, "RELAY_DATABASE_DSN": rig.dsn}, stdout=sys.stderr) as process:
        try:
            while process.poll() is None:
                sent, waiting, sessions = rig.row(connection, _LOOK, table)
                peaks.command = max(peaks.command, _kib(process.pid, "VmHWM"))
                peaks.session = max(peaks.session, 0, *(_kib(pid, "RssAnon") for pid in sessions))
                peaks.backlog = max(peaks.backlog, waiting)
                if kill_at is not None and sent >= kill_at:
                    return
                time.sleep(0.05)
            assert process.returncode == 0
            assert kill_at is None, "the snapshot ended before it could be killed: pass more rows"
        finally:
            process.kill()


def main() -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=1_000_000)
    rows = parser.parse_args().rows
    few, many = Peaks(), Peaks()
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        rig = Rig(sandbox, postgres)
        with (
            rig.connect() as connection,
            rig.receiver(0) as url,
            rig.replica({NAME: {"url": url, "topics": ["few.*", "many.*"], "max_in_flight": 64}}),
        ):
            assert rig.row(connection, _SUBSCRIBED) == (1,)
            connection.execute("CREATE ROLE shop LOGIN IN ROLE outbox_producer")
            for name, size in (("few", _FEW), ("many", rows)):
                connection.execute(_TABLE.format(name=name, rows=size).encode())
            send(rig, connection, "few", few)
            began_s = time.monotonic()
            for kill_at in (*(share * rows for share in _KILLS), None):
                send(rig, connection, "many", many, kill_at)
            jobs, keys = rig.row(connection, _JOBS)
            while arrived(url)[1] < jobs + _FEW:
                time.sleep(0.2)
            took_s = time.monotonic() - began_s
    figures = {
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
    print(json.dumps(figures))
    # A session has a few MiB, and two steps do not fill its caches.
    bounded = 0 < many.command <= _GROWTH * few.command and 0 < many.session <= _GROWTH * few.session + 4096
    # A replica returns claimed jobs that it cannot start, so those can come on top.
    return 0 if jobs == keys == rows and bounded and many.backlog <= _GROWTH * BACKLOG else 1


if __name__ == "__main__":
    sys.exit(main())
