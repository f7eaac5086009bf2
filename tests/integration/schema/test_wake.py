"""Inserting a job sends a NOTIFY only if the job is due soon and an idle relay has set the `outbox.idle` flag."""

import pytest
from psycopg import errors

from relay.model.fleet import HEARTBEAT_TTL_S
from tests.support.queries import Connection, rows
from tests.support.schema.rows import insert, subscribe

IDLE = "SELECT setval('outbox.idle', extract(epoch FROM clock_timestamp())::bigint)"
EXPIRED = f"SELECT setval('outbox.idle', (date_part('epoch', clock_timestamp()) - {HEARTBEAT_TTL_S + 1})::bigint)"


async def received_payloads(listener: Connection, producer: Connection) -> list[str]:
    """Returns the payloads of all notifications since LISTEN, using a final NOTIFY as an end marker."""
    await producer.execute("NOTIFY outbox, 'the end'")
    found: list[str] = []
    async for notification in listener.notifies(timeout=20):
        if notification.payload == "the end":
            return found
        found.append(notification.payload)
    raise AssertionError("the end was not heard")


@pytest.fixture
async def listener(connection: Connection) -> Connection:
    """A connection that listens on the `outbox` channel, as a relay process does."""
    await connection.execute("LISTEN outbox")
    return connection


async def test_insert_notifies_with_the_destination_name_while_the_idle_flag_is_set(
    listener: Connection, producer: Connection
) -> None:
    await listener.execute(IDLE)
    await insert(producer, destination="shop")
    assert await received_payloads(listener, producer) == ["shop"]


async def test_fan_out_notifies_once_for_each_destination(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    for name in ("one", "two", "three"):
        await subscribe(listener, name, "*")
    await insert(producer, destination=None)
    assert sorted(await received_payloads(listener, producer)) == ["one", "three", "two"]


async def test_multi_row_insert_notifies_once_per_destination(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload)"
        " SELECT 'd' || n % 2, 'x', '{}' FROM generate_series(1, 100) AS n"
    )
    assert sorted(await received_payloads(listener, producer)) == ["d0", "d1"]


async def test_expired_idle_flag_does_not_enable_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(EXPIRED)
    await insert(producer)
    assert await received_payloads(listener, producer) == []


async def test_idle_flag_with_a_future_timestamp_does_not_enable_notify(
    listener: Connection, producer: Connection
) -> None:
    await listener.execute("SELECT setval('outbox.idle', extract(epoch FROM clock_timestamp())::bigint + 3600)")
    await insert(producer)
    assert await received_payloads(listener, producer) == []


async def test_insert_sends_no_notify_while_the_idle_flag_is_clear(listener: Connection, producer: Connection) -> None:
    await insert(producer)
    assert await received_payloads(listener, producer) == []


async def test_job_scheduled_far_in_the_future_sends_no_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, run_at="2222-02-02")
    assert await received_payloads(listener, producer) == []


async def test_job_due_within_seconds_sends_a_notify_with_an_empty_payload(
    listener: Connection, producer: Connection
) -> None:
    await listener.execute(IDLE)
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload, run_at) VALUES ('shop', 'x', '{}', now() + '4 s')"
    )
    assert await received_payloads(listener, producer) == [""]


async def test_job_with_a_past_run_at_sends_a_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, run_at="2001-01-01")
    assert await received_payloads(listener, producer) == ["shop"]


async def test_unrouted_job_sends_no_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, destination=None)
    assert await received_payloads(listener, producer) == []


async def test_rolled_back_job_sends_no_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    async with producer.transaction(force_rollback=True):
        await insert(producer)
    assert await received_payloads(listener, producer) == []


async def test_repeatable_read_transaction_sees_an_idle_flag_set_after_its_snapshot(
    listener: Connection, producer: Connection
) -> None:
    async with producer.transaction():
        await producer.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await rows(producer, "SELECT id FROM outbox.job")
        await listener.execute(IDLE)
        await insert(producer)
    assert await received_payloads(listener, producer) == ["shop"]


async def test_prepare_transaction_works_while_the_idle_flag_is_clear(
    producer: Connection, connection: Connection
) -> None:
    await subscribe(connection, "one", "*")
    await subscribe(connection, "two", "*")
    await producer.execute("BEGIN")
    await insert(producer, destination=None)
    await producer.execute("PREPARE TRANSACTION 'order-1'")
    assert await rows(connection, "SELECT destination FROM outbox.job") == []
    await producer.execute("COMMIT PREPARED 'order-1'")
    assert len(await rows(connection, "SELECT destination FROM outbox.job")) == 2


async def test_prepare_transaction_fails_after_an_insert_sends_a_notify(
    producer: Connection, connection: Connection
) -> None:
    # This limitation is why `replica.notify` can be turned off, which stops replicas from setting the idle flag.
    await connection.execute(IDLE)
    await producer.execute("BEGIN")
    await insert(producer)
    with pytest.raises(errors.FeatureNotSupported, match="NOTIFY"):
        await producer.execute("PREPARE TRANSACTION 'order-1'")


async def test_prepare_transaction_works_after_the_idle_flag_expires(
    producer: Connection, connection: Connection
) -> None:
    await connection.execute(EXPIRED)
    await producer.execute("BEGIN")
    await insert(producer)
    await producer.execute("PREPARE TRANSACTION 'order-1'")
    await producer.execute("COMMIT PREPARED 'order-1'")
    assert len(await rows(connection, "SELECT id FROM outbox.job")) == 1


async def test_inserting_a_job_requires_no_privilege_on_the_idle_sequence(connection: Connection) -> None:
    await connection.execute("DROP ROLE IF EXISTS stranger")
    await connection.execute("CREATE ROLE stranger")
    async with connection.transaction(force_rollback=True):
        await connection.execute("GRANT USAGE ON SCHEMA outbox TO stranger")
        await connection.execute("GRANT INSERT ON outbox.job TO stranger")
        await connection.execute("GRANT SELECT (id) ON outbox.job TO stranger")
        await connection.execute("SET LOCAL ROLE stranger")
        await insert(connection)
        await insert(connection, destination=None)
    await connection.execute("DROP ROLE stranger")
