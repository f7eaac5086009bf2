"""The `outbox.priority` setting is the default priority of jobs that are inserted without an explicit priority."""

import pytest
from psycopg import errors

from tests.support.queries import Connection, column
from tests.support.schema.captured import Shop, fetch_value
from tests.support.schema.rows import insert, subscribe

PRIORITIES = "SELECT priority FROM outbox.job ORDER BY id"
INSERT = "INSERT INTO outbox.job (topic, payload, priority) VALUES ('order.paid', '{}', %s)"
UNNAMED = {
    "left out": "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')",
    "DEFAULT": INSERT % "DEFAULT",
    "NULL": INSERT % "NULL",
    "enqueue_ordered": "SELECT outbox.enqueue_ordered('order.paid', 'order-42', '{}')",
}


async def write(producer: Connection, setting: str, statement: str) -> None:
    async with producer.transaction():
        await producer.execute("SELECT set_config('outbox.priority', %s, true)", [setting])
        await producer.execute(statement.encode())


@pytest.mark.parametrize("statement", UNNAMED.values(), ids=UNNAMED)
async def test_job_without_a_priority_uses_the_outbox_priority_setting(connection, producer, statement):
    for setting in ("0", "1", "2", "3", ""):
        await write(producer, setting, statement)
    assert await column(connection, PRIORITIES) == [0, 1, 2, 3, 1]


async def test_set_local_priority_applies_to_copy_but_not_to_the_next_transaction(connection, producer):
    async with producer.transaction():
        await producer.execute("SET LOCAL outbox.priority = 3")
        async with producer.cursor().copy("COPY outbox.job (topic, payload) FROM STDIN") as copy:
            await copy.write("a\t{}\nb\t{}\n")
    await insert(producer)
    assert await column(connection, PRIORITIES) == [3, 3, 1]


async def test_priority_setting_applies_while_triggers_are_disabled(connection):
    async with connection.transaction(force_rollback=True):
        await connection.execute("ALTER TABLE outbox.job DISABLE TRIGGER USER")
        await write(connection, "3", UNNAMED["left out"])
        assert await column(connection, PRIORITIES) == [3]


async def test_explicit_priority_overrides_the_setting_in_every_fan_out_copy(connection, producer):
    await subscribe(connection, "billing", "order.*")
    await subscribe(connection, "crm", "order.*")
    for setting, priority in (("3", "1"), ("3", "NULL"), ("wrong", "2")):
        await write(producer, setting, INSERT % priority)
    assert await column(connection, PRIORITIES) == [1, 1, 3, 3, 2, 2]


@pytest.mark.parametrize("statement", UNNAMED.values(), ids=UNNAMED)
async def test_invalid_priority_setting_fails_the_insert_with_the_value_and_a_hint(producer, statement):
    for setting in ("4", "-1", "low", "1.5", " ", "99999999999"):
        with pytest.raises(errors.InvalidParameterValue, match=f'"outbox.priority": "{setting}"\nHINT: .*0, 1, 2 or 3'):
            await write(producer, setting, statement)


@pytest.mark.parametrize("setting", ["3", "wrong"])
async def test_relay_events_ignore_the_priority_setting(connection, setting):
    await subscribe(connection, "shop")
    await subscribe(connection, "pager", "relay.destination.*")
    await write(connection, setting, "SELECT outbox.write_event('destination.paused', 'shop', '{}')")
    assert await column(connection, PRIORITIES) == [1]


async def test_route_unrouted_keeps_the_jobs_original_priority(connection, producer):
    await write(producer, "2", UNNAMED["left out"])
    await subscribe(connection, "billing", "order.*")
    await subscribe(connection, "crm", "order.*")
    await write(connection, "3", "SELECT outbox.route_unrouted(ARRAY(SELECT id FROM outbox.job))")
    assert await column(connection, PRIORITIES) == [2, 2]


def test_capture_jobs_use_the_writers_priority_setting(shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders')")
    with shop.writer.transaction():
        shop.writer.execute("SET LOCAL outbox.priority = 3")
        shop.writer.execute("INSERT INTO orders (status) VALUES ('old'), ('old')")
    shop.writer.execute("INSERT INTO orders (status) VALUES ('new')")
    assert shop.admin.execute(PRIORITIES).fetchall() == [(3,), (3,), (1,)]


def test_invalid_priority_setting_fails_a_write_to_a_captured_table(shop: Shop):
    shop.owner.execute("SELECT outbox.capture('orders')")
    shop.writer.execute("SET outbox.priority = low")
    with pytest.raises(errors.InvalidParameterValue, match=r"outbox\.priority"):
        shop.writer.execute("INSERT INTO orders (status) VALUES ('old')")


@pytest.mark.parametrize("priority", [0, 1, 3])
def test_snapshot_backlog_counts_only_jobs_with_the_snapshots_priority(shop: Shop, priority):
    shop.owner.execute("INSERT INTO orders (status) SELECT 'old' FROM generate_series(1, 3)")
    shop.owner.execute("SELECT outbox.capture('orders')")
    shop.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('search', '{*}') ON CONFLICT DO NOTHING")
    shop.admin.execute("INSERT INTO outbox.job (topic, payload, priority) VALUES ('orders.noted', '{}', 2)")
    shop.owner.execute("SELECT set_config('outbox.priority', %s, false)", [str(priority)])
    shop.owner.execute("SELECT outbox.snapshot_lock('orders', NULL, true)")
    assert any(
        fetch_value(shop.owner, "SELECT finished FROM outbox.snapshot_step('orders', NULL, 5)") for _ in range(10)
    )
    assert shop.admin.execute(PRIORITIES).fetchall() == [(2,), *[(priority,)] * 3]
    assert fetch_value(shop.owner, "SELECT waiting FROM outbox.snapshot_backlog('orders', NULL, 10)") == 3
