"""Polls the job table to check that two jobs in the same lane are never running at the same time."""

import asyncio

import psycopg
from psycopg import AsyncConnection

_EVERY_S = 0.05
_DOUBLED = b"""
SELECT count(*)
  FROM (SELECT FROM outbox.job WHERE status = 'running' AND entity_key IS NOT NULL
         GROUP BY destination, entity_key HAVING count(*) > 1) d
"""


class Sampler:
    """Samples the job table until `stopping` is set, and reconnects while the database is unavailable."""

    def __init__(self, dsn: str, rest_s: float = 0.0) -> None:
        self.samples = 0
        self.doubled = 0
        self.stopping = False
        self._dsn = dsn
        self._every_s = _EVERY_S + rest_s

    async def run(self) -> None:
        """Counts the samples in `samples`, and the lanes found with more than one running job in `doubled`."""
        while not self.stopping:
            try:
                async with await AsyncConnection.connect(self._dsn, autocommit=True) as connection:
                    while not self.stopping:
                        [doubled] = await (await connection.execute(_DOUBLED)).fetchone() or (0,)
                        self.samples += 1
                        self.doubled += doubled
                        await asyncio.sleep(self._every_s)
            except psycopg.OperationalError:
                await asyncio.sleep(self._every_s)
