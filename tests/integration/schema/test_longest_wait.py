"""`outbox.longest_wait_s()` is an autoscaling metric: the longest wait that more replicas could shorten."""

from typing import Any

import pytest
from psycopg.types.json import Jsonb

from tests.support.queries import Connection, value
from tests.support.schema.rows import insert

WAIT = "SELECT outbox.longest_wait_s()"
REPLICA = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES (%s, '1', now(), now() - %s * interval '1 s', '{shop,mail}', %s)
"""


@pytest.fixture
async def replica(connection: Connection, _replica_heartbeats: None) -> None:
    """Registers a relay process that delivers to the destinations `shop` and `mail`."""
    await connection.execute(REPLICA, ("one", 0, Jsonb({"mail": {"error": {"detail": "503"}}})))


async def due(connection: Connection, destination: str, seconds: float, **columns: Any) -> None:
    """Inserts a job that became due `seconds` ago, or that is due in the future if `seconds` is negative."""
    job = await insert(connection, destination=destination, **columns)
    await connection.execute("UPDATE outbox.job SET run_at = now() - %s * interval '1 s' WHERE id = %s", (seconds, job))


@pytest.mark.usefixtures("replica")
async def test_longest_wait_is_the_wait_of_the_oldest_due_job(connection: Connection, viewer: Connection) -> None:
    assert await value(connection, WAIT) == 0
    await due(connection, "shop", -60)
    assert await value(connection, WAIT) == 0
    await due(connection, "shop", 10)
    before = await value(connection, "SELECT now()")
    await due(connection, "mail", 40, priority=3)
    await due(connection, "mail", 20)
    wait_s = await value(viewer, WAIT)
    passed = await value(connection, "SELECT now() - %s", before)
    assert 40 <= wait_s < 41 + passed.total_seconds()


@pytest.mark.parametrize(
    "why",
    [
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('shop', now(), 'closed')",
        "UPDATE outbox.replica SET destinations = '{mail}'",
        "UPDATE outbox.replica SET seen_at = now() - interval '1 min'",
        """UPDATE outbox.replica SET state = '{"shop": {"breaker": "open"}}'""",
        """UPDATE outbox.replica SET state = '{"shop": {"limited": true}}'""",
    ],
    ids=["paused", "not served", "no replica", "circuit open", "limited"],
)
@pytest.mark.usefixtures("replica")
async def test_longest_wait_ignores_jobs_that_more_replicas_could_not_deliver(connection: Connection, why: str) -> None:
    await due(connection, "shop", 10)
    assert await value(connection, WAIT) >= 10
    await connection.execute(why.encode())
    assert await value(connection, WAIT) == 0
