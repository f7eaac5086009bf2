"""`outbox.enqueue_ordered` assigns the job ids of one entity in commit order."""

import asyncio

import pytest
from psycopg import AsyncConnection, errors

from tests.support.queries import until
from tests.support.waiting import WAIT_TIMEOUT_S

ENQUEUE = b"SELECT outbox.enqueue_ordered('order.paid', %s, '{\"n\": 1}', destination => 'billing')"


async def _enqueue(connection: AsyncConnection, entity_key: str) -> int:
    row = await (await connection.execute(ENQUEUE, (entity_key,))).fetchone()
    assert row is not None
    return int(row[0])


WAITS = "SELECT wait_event_type = 'Lock' AND wait_event = 'advisory' FROM pg_stat_activity WHERE pid = %s"


async def test_job_ids_of_one_entity_follow_commit_order(database: str, connection: AsyncConnection) -> None:
    async with await AsyncConnection.connect(database) as first, await AsyncConnection.connect(database) as second:
        earlier = await _enqueue(first, "order-42")
        later = asyncio.ensure_future(_enqueue(second, "order-42"))
        await until(connection, WAITS, second.info.backend_pid)
        between = await _enqueue(connection, "order-43")
        await first.commit()
        assert earlier < between < await later
        await second.commit()


async def test_enqueue_ordered_does_not_block_calls_for_another_entity(
    database: str, connection: AsyncConnection
) -> None:
    async with await AsyncConnection.connect(database) as first:
        await _enqueue(first, "order-42")
        async with asyncio.timeout(WAIT_TIMEOUT_S):
            await _enqueue(connection, "order-43")


async def test_rollback_releases_the_entity_lock(database: str) -> None:
    async with await AsyncConnection.connect(database) as first, await AsyncConnection.connect(database) as second:
        await _enqueue(first, "order-42")
        later = asyncio.ensure_future(_enqueue(second, "order-42"))
        await first.rollback()
        assert await later > 0


async def test_enqueue_ordered_applies_the_same_validation_as_insert(connection: AsyncConnection) -> None:
    with pytest.raises(errors.CheckViolation, match="job_entity_key_is_1_to_512_bytes"):
        await _enqueue(connection, "k" * 513)


async def test_producer_role_may_call_enqueue_ordered_and_reader_role_may_not(connection: AsyncConnection) -> None:
    await connection.execute(b"SET ROLE outbox_producer")
    assert await _enqueue(connection, "order-42") > 0
    await connection.execute(b"SET ROLE outbox_reader")
    with pytest.raises(errors.InsufficientPrivilege):
        await _enqueue(connection, "order-42")
    await connection.execute(b"RESET ROLE")
