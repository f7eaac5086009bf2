"""Reproduces the pitfalls that docs/produce describes, and checks the documented fixes."""

import asyncio

import pytest
from psycopg import errors

from tests.support.markdown import snippet
from tests.support.queries import Connection, rows, until, value
from tests.support.schema.captured import Shop, documented_capture
from tests.support.schema.rows import connected

CONTRACT = "docs/produce/contract.md"
WRITE_BACK = ("docs/produce/triggers.md", "write-back")

ENQUEUE = "SELECT outbox.enqueue_ordered('account.changed', %s, '{}')"
SCHEDULE = "SELECT outbox.schedule('order.reminder', 'orders:42', now(), '{}')"
UNSCHEDULE = "SELECT outbox.unschedule('order.reminder', 'orders:42')"
FIRE = "SELECT outbox.fire_due_timers()"
COUNT = "SELECT count_jobs(now() - interval '1 hour')"


@pytest.mark.parametrize(
    ("example", "renamed", "loops"),
    [(("docs/produce/README.md", "capture"), False, True), (WRITE_BACK, False, False), (WRITE_BACK, True, True)],
)
def test_changed_option_prevents_a_write_back_loop_unless_a_listed_column_is_renamed(
    shop: Shop, example: tuple[str, str], *, renamed: bool, loops: bool
) -> None:
    shop.owner.execute("ALTER TABLE orders ADD synced_at timestamptz")
    shop.owner.execute(documented_capture(*example))
    if renamed:
        shop.owner.execute("ALTER TABLE orders RENAME total TO amount")

    for change in ("INSERT INTO orders VALUES (1, 'new')", "UPDATE orders SET status = 'paid'"):
        shop.writer.execute(change)
        deliveries = 0
        while (payloads := shop.payloads()) and deliveries < 5:
            deliveries += 1
            assert "synced_at" in payloads[0]["row"]
            shop.writer.execute("UPDATE orders SET synced_at = now()")
        assert deliveries == (5 if loops else 1)


@pytest.mark.parametrize("is_sorted", [False, True])
async def test_sorting_entity_keys_prevents_a_deadlock(
    database: str, connection: Connection, producer: Connection, *, is_sorted: bool
) -> None:
    example = snippet(CONTRACT, "sorted")
    if not is_sorted:
        example = example.replace("ORDER BY entity_key", "")

    async with connected(database) as other:
        await other.execute("BEGIN")
        await other.execute(ENQUEUE, ["accounts:1"])
        waiting = asyncio.create_task(producer.execute(example.encode()))
        await until(connection, "SELECT pg_blocking_pids(%s) <> '{}'", producer.info.backend_pid)
        results = [*await asyncio.gather(other.execute(ENQUEUE, ["accounts:2"]), return_exceptions=True)]
        await other.execute("COMMIT")
        results += await asyncio.gather(waiting, return_exceptions=True)

    failures = [type(each) for each in results if isinstance(each, BaseException)]
    assert failures == ([] if is_sorted else [errors.DeadlockDetected])
    assert await value(connection, "SELECT count(*) FROM outbox.job") == (4 if is_sorted else 2)


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
async def test_concurrent_timer_changes_cause_serialization_failures_above_read_committed(
    connection: Connection, producer: Connection, level: str
) -> None:
    failed = set()
    for call in (SCHEDULE, UNSCHEDULE):
        for concurrent in (SCHEDULE, UNSCHEDULE, FIRE):
            await producer.execute(SCHEDULE)
            await producer.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT 1".encode())
            await connection.execute(concurrent)
            try:
                await producer.execute(f"{call}; COMMIT".encode())
            except errors.SerializationFailure:
                failed.add((call, concurrent))
                await producer.execute(f"ROLLBACK; BEGIN ISOLATION LEVEL {level}; {call}; COMMIT".encode())

    conflicts = {(SCHEDULE, SCHEDULE), (UNSCHEDULE, SCHEDULE), (UNSCHEDULE, UNSCHEDULE), (UNSCHEDULE, FIRE)}
    assert failed == (set() if level == "READ COMMITTED" else conflicts)


@pytest.mark.parametrize(("parameter", "count"), [("count_jobs.not_before", 1), ("not_before", 0)])
async def test_new_job_column_shadows_a_function_parameter_only_if_it_is_unqualified(
    connection: Connection, parameter: str, count: int
) -> None:
    async with connection.transaction(force_rollback=True):
        await connection.execute(ENQUEUE, ["accounts:1"])
        await connection.execute("ALTER TABLE outbox.job RENAME not_before TO hidden")
        await connection.execute(snippet(CONTRACT, "qualified").replace("count_jobs.not_before", parameter).encode())
        assert await value(connection, COUNT) == 1
        await connection.execute("ALTER TABLE outbox.job ADD not_before timestamptz")
        assert await value(connection, COUNT) == count


async def test_plpgsql_rejects_a_parameter_named_like_a_column_except_in_a_values_list(connection: Connection) -> None:
    function = "CREATE FUNCTION pg_temp.{}(not_before timestamptz) RETURNS void LANGUAGE plpgsql AS $$ BEGIN {}; END $$"
    insert = "INSERT INTO outbox.job (topic, payload, run_at) VALUES ('order.paid', '{}', not_before)"
    await connection.execute(function.format("enqueue", insert).encode())
    await connection.execute(function.format("search", "PERFORM FROM outbox.job WHERE run_at > not_before").encode())

    await connection.execute("SELECT pg_temp.enqueue(now() + interval '1 day')")
    assert await rows(connection, "SELECT run_at > now() FROM outbox.job") == [(True,)]
    with pytest.raises(errors.AmbiguousColumn):
        await connection.execute("SELECT pg_temp.search(now())")
