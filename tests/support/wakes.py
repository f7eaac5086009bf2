"""A fixture that checks whether an operation wakes the replicas with a NOTIFY."""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from tests.support.queries import Connection

# A deferred trigger fires at commit, so its NOTIFY comes after all other notifications of the transaction.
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
    """Returns a function that runs an action and reports whether it sent a NOTIFY with `payload` (default: `a`).

    The function fails unless the NOTIFY was sent after the action's row changes were committed.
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
