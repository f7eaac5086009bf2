"""Pauses the relay's statements at a certain row change, so that a test can act meanwhile."""

import asyncio
from dataclasses import dataclass
from typing import Literal

from psycopg import sql

from tests.support.queries import Connection

# The function has its own lock timeout, since a paused claim would give up after 100 ms.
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
    """Pauses updates that change a row's status: they wait for an advisory lock that `connection` has."""

    connection: Connection

    async def close(self, status: str, when: Literal["BEFORE", "AFTER"] = "BEFORE") -> None:
        """Pauses every UPDATE that changes a row to `status`, with the locks it has."""
        await self.connection.execute(FUNCTION.encode())
        await self.connection.execute(
            sql.SQL(
                "CREATE TRIGGER gate {} UPDATE ON outbox.job FOR EACH ROW "
                "WHEN (NEW.status = {} AND OLD.status <> {}) EXECUTE FUNCTION public.gate()"
            ).format(sql.SQL(when), status, status)
        )
        await self.connection.execute("SELECT pg_advisory_lock(4711)")

    async def open(self) -> None:
        """Lets all paused updates continue, and all later ones."""
        await self.connection.execute("SELECT pg_advisory_unlock_all()")

    async def remove(self) -> None:
        """Opens the gate and drops its trigger."""
        await self.open()
        # An open transaction of another session would let the test hang here.
        await self.connection.execute("SET lock_timeout = '10s'")
        await self.connection.execute("DROP TRIGGER IF EXISTS gate ON outbox.job")

    async def stopped(self, name: str) -> None:
        """Waits until the replica `name` is paused."""
        await self._wait(name, "advisory")

    async def waits(self, name: str, event: Literal["transactionid", "tuple"] = "transactionid") -> str:
        """Waits until the replica `name` waits for another transaction. Returns when its own began."""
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
