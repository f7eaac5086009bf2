"""Monitors the replicas' database connections through the server log and samples of pg_stat_activity."""

import asyncio
import re
import time
from collections import Counter
from pathlib import Path

from psycopg import AsyncConnection

from benchmarks.sleep.plan import REPLICAS

_EVERY_S = 0.05
_SESSIONS = "SELECT usename, datname FROM pg_stat_activity WHERE backend_type = 'client backend' AND usename = ANY(%s)"
_AUTHORIZED = re.compile(r"connection authorized: user=(\w+) database=(db\d+)")
_REFUSED = re.compile(r"too many clients already|remaining connection slots are reserved")


class ConnectionMonitor:
    """Counts connections from its creation on. Each replica has its own role, so all of its connections are seen."""

    def __init__(self, connection: AsyncConnection, log: Path) -> None:
        self._connection = connection
        self._log, self._offset = log, log.stat().st_size
        self._opened: Counter[tuple[str, str]] = Counter()
        #: The PID of the backend that takes the samples.
        self.pid = connection.info.backend_pid
        #: Each replica's peak number of connections in any sample.
        self.peaks = dict.fromkeys(REPLICAS, 0)
        #: When each database was last seen awake. A visit uses one connection, and an awake database has several.
        self.awake_s: dict[str, float] = {}

    async def sample(self) -> None:
        """Samples pg_stat_activity until the task is canceled."""
        while True:
            sessions = await (await self._connection.execute(_SESSIONS, [list(REPLICAS)])).fetchall()
            for replica, number in Counter(replica for replica, _ in sessions).items():
                self.peaks[replica] = max(self.peaks[replica], number)
            for (_, database), number in Counter(sessions).items():
                if number > 1 and database != "postgres":
                    self.awake_s[database] = time.monotonic()
            await asyncio.sleep(_EVERY_S)

    def opened(self) -> Counter[tuple[str, str]]:
        """Returns the number of connections opened so far, by (replica, database)."""
        with self._log.open("rb") as file:
            file.seek(self._offset)
            lines, end, _ = file.read().rpartition(b"\n")
        self._offset += len(lines + end)
        self._opened.update(pair for pair in _AUTHORIZED.findall(lines.decode(errors="replace")) if pair[0] in REPLICAS)
        return self._opened.copy()


def count_rejected(log: Path) -> int:
    """Counts the connections from any client that the server rejected because its connection limit was reached."""
    return len(_REFUSED.findall(log.read_text(errors="replace")))
