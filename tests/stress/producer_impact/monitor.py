"""Observes an activity by sampling the server's locks and sessions, and reads the server log for what samples miss."""

import asyncio
import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from tests.stress.producer_impact.bounds import LockWait, Observations
from tests.stress.producer_impact.producers import SHOP
from tests.support.queries import Connection, value
from tests.support.waiting import eventually

#: The server's settings that `Monitor` needs. It also needs a tiny deadlock_timeout in the application's sessions.
LOGGING = {
    "logging_collector": "on",
    "log_destination": "jsonlog",
    "log_filename": "server.log",
    "log_rotation_age": "0",
    "log_rotation_size": "0",
    "log_connections": "on",
    "log_lock_waits": "on",
    "log_temp_files": "0",
}
_SAMPLE = (Path(__file__).parent / "sample.sql").read_bytes()
_PAUSE_S = 0.02
_END = "the activity has ended"
_CONNECTED = re.compile(r"connection authorized: .* application_name=(.*)")
_WAITING = re.compile(r"process \d+ still waiting for \w+ on (.*) after")
_ACQUIRED = re.compile(r"process \d+ acquired .* after ([\d.]+) ms")
_HOLDERS = re.compile(r"holding the lock: ([\d, ]*)\.")
_TEMPORARY = re.compile(r"temporary file: .* size (\d+)")
# Maps the start of a lock's description in the server log to the lock type that sample.sql reports.
_LOCKS = {"object 0 of class 1262": "notify", "extension": "extend", "transaction": "transactionid"}


class Monitor:
    """Fills `observed` between `run` and `stop`. `home` is the server's data directory."""

    def __init__(self, connection: Connection, home: Path) -> None:
        self.observed = Observations()
        self._connection = connection
        self._log = home / "log/server.json"
        self._stopped = False

    async def run(self) -> None:
        """Samples until `stop` is called, and then reads the server log."""
        observed, start = self.observed, self._log.stat().st_size
        lsn = await value(self._connection, "SELECT pg_current_wal_insert_lsn()")
        while not self._stopped:
            cursor = await self._connection.execute(_SAMPLE)
            [(waits, slow_notify, connections, oldest_s, doing)] = await cursor.fetchall()
            observed.samples += 1
            observed.sampled.update(LockWait(*each) for each in waits)
            observed.notify_in_change += slow_notify == "change"
            observed.notify_in_trigger += slow_notify == "trigger"
            observed.connections = max(observed.connections, connections)
            if oldest_s > observed.oldest_s:
                observed.oldest_s, observed.oldest_doing = oldest_s, doing
            await asyncio.sleep(_PAUSE_S)
        observed.wal_bytes = int(await value(self._connection, "SELECT pg_current_wal_insert_lsn() - %s::pg_lsn", lsn))
        read_log(await self._entries(start), observed)

    def stop(self) -> None:
        """Ends `run`."""
        self._stopped = True

    async def _entries(self, start: int) -> list[dict[str, Any]]:
        """Returns the log entries after offset `start`. Logging is asynchronous, so it waits for an end marker."""
        await self._connection.execute(f"DO $$ BEGIN RAISE LOG '{_END}'; END $$".encode())
        await eventually(lambda: _END.encode() in self._log.read_bytes()[start:], "the end of the log")
        written = self._log.read_bytes()[start:]
        return [json.loads(line) for line in written[: written.index(_END.encode())].splitlines()[:-1]]


def read_log(entries: Iterable[Mapping[str, Any]], observed: Observations) -> None:
    """Adds the application's lock waits and the relay's temporary files from the server log to `observed`.

    Waits between application sessions are ignored. `entries` must include every session's connection message.
    """
    names: dict[int, str] = {}
    waiting: dict[int, list[LockWait]] = {}
    for entry in entries:
        pid, name, message = entry["pid"], entry.get("application_name", ""), entry["message"]
        if found := _CONNECTED.match(message):
            names[pid] = found[1]
        elif (found := _TEMPORARY.match(message)) and name.startswith("relay"):
            observed.temporary_bytes += int(found[1])
        elif (found := _WAITING.match(message)) and name.startswith(SHOP):
            lock = next((lock for words, lock in _LOCKS.items() if found[1].startswith(words)), found[1].split()[0])
            [pids] = _HOLDERS.findall(entry["detail"])
            # Only background processes have no connection message, so assume that an unknown pid is autovacuum.
            holders = {names.get(int(each), "autovacuum worker") for each in re.findall(r"\d+", pids)}
            waiting[pid] = [LockWait(name, lock, holder) for holder in holders if not holder.startswith(SHOP)]
        elif found := _ACQUIRED.match(message):
            for wait in waiting.pop(pid, ()):
                observed.logged_ms[wait].append(float(found[1]))
