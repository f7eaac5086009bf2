"""A fixture that tells whether an action of the relay wakes the replicas."""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from tests.support.queries import Connection

# A deferred trigger fires at the commit, so its NOTIFY follows all others of its transaction.
_MARK_COMMITS = """
CREATE FUNCTION public.mark_commit() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN NOTIFY outbox, 'commit'; RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER mark_commit AFTER UPDATE ON outbox.job
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.mark_commit();
CREATE CONSTRAINT TRIGGER mark_commit AFTER INSERT OR UPDATE ON outbox.destination
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.mark_commit();
CREATE CONSTRAINT TRIGGER mark_commit AFTER INSERT OR UPDATE OF stopped_at ON outbox.replay
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.mark_commit()
"""


Wakes = Callable[..., Awaitable[bool]]


@pytest.fixture
async def wakes(connection: Connection) -> AsyncIterator[Wakes]:
    """Returns whether an action sends a NOTIFY with a payload, by default for the destination `a`.

    It fails if the transaction of that NOTIFY has changed a row.
    """
    await connection.execute(_MARK_COMMITS)

    async def wakes_(action: Awaitable[Any], payload: str = "a") -> bool:
        await connection.execute("LISTEN outbox")
        await action
        await connection.execute("NOTIFY outbox, 'the end'")
        heard: list[str] = []
        while "the end" not in heard:
            heard += [each.payload async for each in connection.notifies(timeout=20, stop_after=1)]
        await connection.execute("UNLISTEN outbox")
        if payload in heard:
            assert "commit" not in heard[heard.index(payload) :], "the NOTIFY was sent before the change was committed"
        return payload in heard

    yield wakes_
    await connection.execute("DROP FUNCTION public.mark_commit CASCADE")
