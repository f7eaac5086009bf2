"""Pauses the relay's statements at a chosen job status change, so that a test can run concurrent statements."""

import asyncio
from dataclasses import dataclass
from typing import Literal

from psycopg import sql

from tests.support.queries import Connection

# The function disables `lock_timeout`, because a paused claim would otherwise time out after 100 ms.
FUNCTION = """
CREATE OR REPLACE FUNCTION public.gate() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = 0 AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(4711);
    RETURN NEW;
END
$$
"""


@dataclass(frozen=True)
class Gate:
    """Pauses updates of a job's status by making them wait for an advisory lock that `connection` holds."""

    connection: Connection

    async def close(self, status: str, when: Literal["BEFORE", "AFTER"] = "BEFORE") -> None:
        """Pauses every UPDATE that sets a job to `status`. A paused statement keeps its locks."""
        await self.connection.execute(FUNCTION.encode())
        await self.connection.execute(
            sql.SQL(
                "CREATE TRIGGER gate {} UPDATE ON outbox.job FOR EACH ROW "
                "WHEN (NEW.status = {} AND OLD.status <> {}) EXECUTE FUNCTION public.gate()"
            ).format(sql.SQL(when), status, status)
        )
        await self.connection.execute("SELECT pg_advisory_lock(4711)")

    async def open(self) -> None:
        """Resumes all paused updates, and stops pausing new ones."""
        await self.connection.execute("SELECT pg_advisory_unlock_all()")

    async def remove(self) -> None:
        """Opens the gate and drops its trigger."""
        await self.open()
        # Without a timeout, an open transaction in another session would block DROP TRIGGER indefinitely.
        await self.connection.execute("SET lock_timeout = '10s'")
        await self.connection.execute("DROP TRIGGER IF EXISTS gate ON outbox.job")

    async def stopped(self, name: str) -> None:
        """Waits until a statement of the replica `name` is paused at the gate."""
        await self._wait(name, "advisory")

    async def waits(self, name: str, event: Literal["transactionid", "tuple"] = "transactionid") -> str:
        """Waits until another transaction blocks the replica `name`. Returns the blocked transaction's start time."""
        return await self._wait(name, event)

    async def _wait(self, name: str, event: str) -> str:
        async with asyncio.timeout(20):
            while True:
                found = await self.connection.execute(
                    "SELECT xact_start::text FROM pg_stat_activity WHERE application_name = %s AND wait_event = %s",
                    [name, event],
                )
                if row := await found.fetchone():
                    return str(row[0])
