"""Pauses an operator's transaction twice: before it changes a job, and before it commits."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

from psycopg import sql

from tests.support.engine.gate import Gate
from tests.support.queries import Connection

_CHANGES, _COMMITS = 4712, 4713

# The function has its own lock timeout, as in tests/support/engine/gate.py.
_FUNCTION = """
CREATE OR REPLACE FUNCTION public.late() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = 0 AS $$
BEGIN
    PERFORM pg_catalog.pg_advisory_xact_lock_shared(TG_ARGV[0]::bigint);
    RETURN coalesce(NEW, OLD);
END
$$
"""
_CHANGE = """
CREATE TRIGGER late_change BEFORE UPDATE OR DELETE ON outbox.job FOR EACH ROW WHEN (OLD.id = {id})
EXECUTE FUNCTION public.late({key})
"""
_COMMIT = """
CREATE CONSTRAINT TRIGGER late_commit AFTER UPDATE OR DELETE ON outbox.job DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW WHEN (OLD.id = {id}) EXECUTE FUNCTION public.late({key})
"""


@dataclass(frozen=True)
class PausePoints:
    """Controls the two points at which the transaction of the connection named `name` is paused."""

    connection: Connection
    name: str

    async def reached(self) -> None:
        """Waits until the transaction has reached its next pause point."""
        await Gate(self.connection).stopped(self.name)

    async def let_change(self) -> None:
        """Lets the transaction change the job."""
        await self.connection.execute("SELECT pg_advisory_unlock(%s)", [_CHANGES])

    async def let_commit(self) -> None:
        """Lets the transaction commit."""
        await self.connection.execute("SELECT pg_advisory_unlock(%s)", [_COMMITS])


@contextlib.asynccontextmanager
async def pause_points(connection: Connection, job_id: int, name: str) -> AsyncIterator[PausePoints]:
    """Pauses every transaction that changes this job, before the change and before the commit."""
    await connection.execute(_FUNCTION.encode())
    for trigger, key in ((_CHANGE, _CHANGES), (_COMMIT, _COMMITS)):
        await connection.execute(sql.SQL(trigger).format(id=job_id, key=key))
        await connection.execute("SELECT pg_advisory_lock(%s)", [key])
    try:
        yield PausePoints(connection, name)
    finally:
        await connection.execute("SELECT pg_advisory_unlock_all()")
        # Without a lock timeout, another session's open transaction would make the test hang here.
        await connection.execute("SET lock_timeout = '10s'")
        await connection.execute("DROP FUNCTION IF EXISTS public.late() CASCADE")
