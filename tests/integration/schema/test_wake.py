"""When an INSERT sends a NOTIFY, and when it does not."""

import pytest
from psycopg import errors

from relay.model.fleet import HEARTBEAT_TTL_S
from tests.support.queries import Connection, rows
from tests.support.schema.rows import insert, subscribe

IDLE = "SELECT setval('outbox.idle', extract(epoch FROM clock_timestamp())::bigint)"
EXPIRED = f"SELECT setval('outbox.idle', (date_part('epoch', clock_timestamp()) - {HEARTBEAT_TTL_S + 1})::bigint)"


async def heard(listener: Connection, producer: Connection) -> list[str]:
    """Returns every notification since LISTEN, up to a last one that marks the end."""
    await producer.execute("NOTIFY outbox, 'the end'")
    found: list[str] = []
    async for notification in listener.notifies(timeout=20):
        if notification.payload == "the end":
            return found
        found.append(notification.payload)
    raise AssertionError("the end was not heard")


@pytest.fixture
async def listener(connection: Connection) -> Connection:
    """A connection that listens like a replica."""
    await connection.execute("LISTEN outbox")
    return connection


async def test_an_idle_relay_is_notified_with_the_destination(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, destination="shop")
    assert await heard(listener, producer) == ["shop"]


async def test_each_copy_of_an_event_sends_a_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    for name in ("one", "two", "three"):
        await subscribe(listener, name, "*")
    await insert(producer, destination=None)
    assert sorted(await heard(listener, producer)) == ["one", "three", "two"]


async def test_a_transaction_notifies_each_destination_once(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload)"
        " SELECT 'd' || n % 2, 'x', '{}' FROM generate_series(1, 100) AS n"
    )
    assert sorted(await heard(listener, producer)) == ["d0", "d1"]


async def test_the_idle_flag_of_an_older_relay_counts(listener: Connection, producer: Connection) -> None:
    await listener.execute("SELECT setval('outbox.idle', 1)")
    await insert(producer)
    assert await heard(listener, producer) == ["shop"]


async def test_an_expired_idle_flag_does_not_count(listener: Connection, producer: Connection) -> None:
    await listener.execute(EXPIRED)
    await insert(producer)
    assert await heard(listener, producer) == []


async def test_an_idle_flag_in_the_future_does_not_count(listener: Connection, producer: Connection) -> None:
    await listener.execute("SELECT setval('outbox.idle', extract(epoch FROM clock_timestamp())::bigint + 3600)")
    await insert(producer)
    assert await heard(listener, producer) == []


async def test_no_notify_is_sent_while_relays_are_busy(listener: Connection, producer: Connection) -> None:
    await insert(producer)
    assert await heard(listener, producer) == []


async def test_a_scheduled_job_sends_no_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, run_at="2222-02-02")
    assert await heard(listener, producer) == []


async def test_a_job_due_within_seconds_notifies_no_destination(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload, run_at) VALUES ('shop', 'x', '{}', now() + '4 s')"
    )
    assert await heard(listener, producer) == [""]


async def test_a_job_due_in_the_past_sends_a_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, run_at="2001-01-01")
    assert await heard(listener, producer) == ["shop"]


async def test_an_unrouted_job_sends_no_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    await insert(producer, destination=None)
    assert await heard(listener, producer) == []


async def test_a_rolled_back_job_sends_no_notify(listener: Connection, producer: Connection) -> None:
    await listener.execute(IDLE)
    async with producer.transaction(force_rollback=True):
        await insert(producer)
    assert await heard(listener, producer) == []


async def test_an_older_transaction_sees_the_idle_flag(listener: Connection, producer: Connection) -> None:
    async with producer.transaction():
        await producer.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await rows(producer, "SELECT id FROM outbox.job")
        await listener.execute(IDLE)
        await insert(producer)
    assert await heard(listener, producer) == ["shop"]


async def test_prepare_transaction_works_while_relays_are_busy(producer: Connection, connection: Connection) -> None:
    await subscribe(connection, "one", "*")
    await subscribe(connection, "two", "*")
    await producer.execute("BEGIN")
    await insert(producer, destination=None)
    await producer.execute("PREPARE TRANSACTION 'order-1'")
    assert await rows(connection, "SELECT destination FROM outbox.job") == []
    await producer.execute("COMMIT PREPARED 'order-1'")
    assert len(await rows(connection, "SELECT destination FROM outbox.job")) == 2


async def test_postgresql_refuses_prepare_transaction_after_a_notify(
    producer: Connection, connection: Connection
) -> None:
    # This is why replica.notify can be switched off: then no replica raises the flag.
    await connection.execute(IDLE)
    await producer.execute("BEGIN")
    await insert(producer)
    with pytest.raises(errors.FeatureNotSupported, match="NOTIFY"):
        await producer.execute("PREPARE TRANSACTION 'order-1'")


async def test_prepare_transaction_works_after_a_killed_relay(producer: Connection, connection: Connection) -> None:
    await connection.execute(EXPIRED)
    await producer.execute("BEGIN")
    await insert(producer)
    await producer.execute("PREPARE TRANSACTION 'order-1'")
    await producer.execute("COMMIT PREPARED 'order-1'")
    assert len(await rows(connection, "SELECT id FROM outbox.job")) == 1


async def test_a_producer_needs_no_grant_on_the_idle_flag(connection: Connection) -> None:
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
