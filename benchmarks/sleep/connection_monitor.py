"""The replicas' connections as the server sees them: in its log, and in samples of pg_stat_activity."""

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
    """Counts from its creation on. Each replica has a role of its own, so every kind of connection counts."""

    def __init__(self, connection: AsyncConnection, log: Path) -> None:
        self._connection = connection
        self._log, self._offset = log, log.stat().st_size
        self._opened: Counter[tuple[str, str]] = Counter()
        #: The process on the server that takes the samples.
        self.pid = connection.info.backend_pid
        #: The most connections of each replica in one sample.
        self.most = dict.fromkeys(REPLICAS, 0)
        #: When each database was last seen awake: a visit is one connection, and an awake database has more.
        self.awake_s: dict[str, float] = {}

    async def sample(self) -> None:
        """Takes samples until it is cancelled."""
        while True:
            sessions = await (await self._connection.execute(_SESSIONS, [list(REPLICAS)])).fetchall()
            for replica, number in Counter(replica for replica, _ in sessions).items():
                self.most[replica] = max(self.most[replica], number)
            for (_, database), number in Counter(sessions).items():
                if number > 1 and database != "postgres":
                    self.awake_s[database] = time.monotonic()
            await asyncio.sleep(_EVERY_S)

    def opened(self) -> Counter[tuple[str, str]]:
        """How many connections each replica has opened to each listed database."""
        with self._log.open("rb") as file:
            file.seek(self._offset)
            lines, end, _ = file.read().rpartition(b"\n")
        self._offset += len(lines + end)
        self._opened.update(pair for pair in _AUTHORIZED.findall(lines.decode(errors="replace")) if pair[0] in REPLICAS)
        return self._opened.copy()


def count_rejected(log: Path) -> int:
    """How many connections, of anyone, the server has refused for lack of room."""
    return len(_REFUSED.findall(log.read_text(errors="replace")))
