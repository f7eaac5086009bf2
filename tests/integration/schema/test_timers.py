"""Scheduling, unscheduling and firing timers, and the locking between these operations."""

import asyncio
import json
import math
from datetime import timedelta

import pytest
from psycopg import errors, sql

from relay.database.connection.pool import Database
from relay.timers.firing import TimerLoop
from tests.integration.schema.tenants import until_blocked
from tests.support.databases import temporary_database
from tests.support.queries import Connection, column, rows, value
from tests.support.schema.rows import connected, insert, subscribe

FIRE = "SELECT fired, set_aside FROM outbox.fire_due_timers()"
NAMES = "SELECT name FROM outbox.timer ORDER BY name"
PAYLOADS = "SELECT payload FROM outbox.job ORDER BY id"
AGE = "UPDATE outbox.timer SET run_at = run_at - interval '1 h'"
MANY = """
SELECT count(outbox.schedule('reminder', n::text, now() + %s + n * interval '1 ms', to_json(n), destination => 'shop'))
  FROM generate_series(%s::integer, 1, -1) n
"""
# Counts the pages of outbox.timer and its indexes that the current transaction has read.
PAGES = """
SELECT sum(pg_stat_get_xact_blocks_fetched(c.oid))
  FROM pg_class c
 WHERE c.relnamespace = 'outbox'::regnamespace AND c.relname LIKE 'timer%'
"""
DAY = timedelta(days=1)


async def schedule(connection: Connection, name: str | None = "a", after: timedelta = timedelta(), **arguments):
    """Schedules a timer and returns its `run_at`. The payload defaults to the timer's name."""
    arguments = {"topic": "reminder", "name": name, "payload": json.dumps(name), "destination": "shop"} | arguments
    named = sql.SQL(", ").join(sql.SQL("{} => %s").format(sql.Identifier(each)) for each in arguments)
    query = sql.SQL("SELECT outbox.schedule(run_at => now() + %s, {})").format(named)
    return await value(connection, query, after, *arguments.values())


async def unschedule(connection: Connection, name: str | None = "a", tenant: str | None = None) -> bool:
    return await value(connection, "SELECT outbox.unschedule('reminder', %s, %s)", name, tenant)


async def fire(connection: Connection) -> tuple[int, int]:
    [counts] = await rows(connection, FIRE)
    return counts


def make_timer_loop(database: Database, *, has_timers: bool = True) -> TimerLoop:
    return TimerLoop(database, has_timers=lambda: has_timers, on_fired=lambda: None)


@pytest.fixture
async def owner_connection(copy):
    """A connection to the `copy` database as the schema owner."""
    async with connected(copy) as connection:
        yield connection


@pytest.fixture
async def copy(postgres, template):
    """The DSN of a temporary database whose schema the test may change."""
    async with temporary_database(postgres, template, "timers") as dsn:
        yield dsn


async def test_due_timer_fires_once_and_creates_a_job_for_each_subscriber(connection, producer, replica):
    await subscribe(connection, "crm", "reminder")
    await subscribe(connection, "mail", "*")
    await schedule(producer, destination=None)
    await schedule(producer, "later", DAY)

    assert [await fire(replica), await fire(replica)] == [(1, 0), (0, 0)]
    jobs = await rows(connection, "SELECT destination, payload, run_at <= now() FROM outbox.job ORDER BY id")
    assert jobs == [("crm", "a", True), ("mail", "a", True)]
    assert await column(connection, NAMES) == ["later"]


async def test_timer_is_identified_by_topic_tenant_and_name(connection, producer):
    for other in ({}, {"tenant": "acme"}, {"tenant": "globex"}, {"topic": "other"}, {"name": "b"}):
        await schedule(producer, **other)

    assert [await unschedule(producer, tenant=each) for each in (None, None, "acme")] == [True, False, True]
    left = await rows(connection, "SELECT tenant, topic, name FROM outbox.timer ORDER BY 1, 2")
    assert left == [("", "other", "a"), ("", "reminder", "b"), ("globex", "reminder", "a")]


@pytest.mark.parametrize("keep_time", [False, True])
async def test_rescheduling_replaces_the_content_and_keeps_run_at_only_with_keep_time(connection, producer, keep_time):
    first = await schedule(producer, after=DAY, entity_key="old", keep_time=keep_time)
    second = await schedule(producer, after=2 * DAY, payload="2", keep_time=keep_time)

    assert second == first if keep_time else second >= first + DAY
    assert await rows(connection, "SELECT run_at, payload, entity_key FROM outbox.timer") == [(second, 2, None)]


async def test_rescheduling_an_overdue_timer_with_keep_time_sets_scheduled_at_to_that_moment(
    connection, producer, replica
):
    await schedule(producer)
    await connection.execute(AGE)
    await schedule(producer, keep_time=True)
    replaced_at = await value(connection, "SELECT created_at FROM outbox.timer")
    await fire(replica)

    assert await value(connection, "SELECT scheduled_at FROM outbox.job") == replaced_at


async def test_each_timer_gets_a_new_idempotency_key_unless_the_producer_provides_one(connection, producer, replica):
    for key in (None, None, "mine"):
        await schedule(producer, idempotency_key=key)
        await fire(replica)

    first, second, third = await column(connection, "SELECT idempotency_key FROM outbox.job ORDER BY id")
    assert (first != second, third) == (True, "mine")


async def test_timer_fired_again_after_a_rollback_keeps_its_idempotency_key(producer, replica):
    await schedule(producer)
    keys = []
    for _ in range(2):
        async with replica.transaction(force_rollback=True):
            await fire(replica)
            keys.append(await value(replica, "SELECT idempotency_key FROM outbox.job"))

    assert keys[0] == keys[1]


@pytest.mark.parametrize("name", [None, "", "é" * 257])
async def test_schedule_rejects_a_null_empty_or_too_long_name(producer, name):
    with pytest.raises(errors.CheckViolation, match="timer_name_is_1_to_512_bytes"):
        await schedule(producer, name)


@pytest.mark.parametrize(("name", "tenant"), [(None, None), ("", None), ("a", "")])
async def test_unschedule_rejects_a_missing_name_or_an_empty_tenant(producer, name, tenant):
    with pytest.raises(errors.InvalidParameterValue, match="needs a topic and a name"):
        await unschedule(producer, name, tenant)


@pytest.mark.parametrize(("ending", "sent"), [("COMMIT", ["b"]), ("ROLLBACK", ["b", "a"])])
async def test_firing_skips_a_timer_locked_by_an_uncommitted_unschedule(connection, producer, replica, ending, sent):
    await schedule(producer)
    await schedule(producer, "b")
    await producer.execute("BEGIN")
    assert await unschedule(producer)

    assert await fire(replica) == (1, 0)
    await producer.execute(ending)
    await fire(replica)

    assert await column(connection, PAYLOADS) == sent


@pytest.mark.parametrize(("ending", "taken_back"), [("COMMIT", False), ("ROLLBACK", True)])
async def test_unschedule_waits_for_a_concurrent_firing_so_later_jobs_stay_in_order(
    connection, producer, replica, ending, taken_back
):
    await schedule(producer, entity_key="order")
    await replica.execute("BEGIN")
    await fire(replica)
    unscheduling = asyncio.create_task(unschedule(producer))
    await until_blocked(connection, producer)

    await replica.execute(ending)

    assert await unscheduling is taken_back
    await insert(producer, entity_key="order", payload='"paid"')
    assert await column(connection, PAYLOADS) == (["paid"] if taken_back else ["a", "paid"])


async def test_schedule_during_a_firing_creates_a_new_timer_with_the_new_run_at(connection, producer, replica):
    fired_at = await schedule(producer)
    async with replica.transaction():
        await fire(replica)
        scheduling = asyncio.create_task(schedule(producer, after=DAY, keep_time=True))
        await until_blocked(connection, producer)

    assert await scheduling >= fired_at + DAY
    assert (await column(connection, PAYLOADS), await column(connection, NAMES)) == (["a"], ["a"])


async def test_unschedule_removes_a_timer_that_is_concurrently_rescheduled(connection, producer, replica):
    await schedule(producer)
    async with connection.transaction():
        await schedule(connection, after=DAY)
        unscheduling = asyncio.create_task(unschedule(producer))
        await until_blocked(replica, producer)

    assert await unscheduling


async def test_unschedule_at_repeatable_read_fails_if_the_timer_fired_after_the_snapshot(producer, replica):
    await schedule(producer)
    await producer.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    await fire(replica)

    with pytest.raises(errors.SerializationFailure):
        await unschedule(producer)


async def test_overdue_timers_fire_in_order_in_batches_of_100_from_one_session_at_a_time(connection, replica):
    await connection.execute(MANY, (timedelta(seconds=1), 250))
    await connection.execute(AGE)

    async with replica.transaction():
        assert [await fire(replica), await fire(connection)] == [(100, 0), (0, 0)]

    assert [await fire(connection), await fire(replica)] == [(100, 0), (50, 0)]
    assert await column(connection, PAYLOADS) == list(range(1, 251))


async def test_firing_restores_the_callers_lock_timeout(replica):
    async with replica.transaction():
        await replica.execute("SET LOCAL lock_timeout = '7s'")
        await fire(replica)
        assert await value(replica, "SHOW lock_timeout") == "7s"


async def test_timers_with_1_mib_payloads_fire_in_batches_of_four(producer, replica):
    for name in "abcdef":
        await schedule(producer, name, payload=json.dumps("x" * (2**20 - 2)))

    assert [await fire(replica), await fire(replica)] == [(4, 0), (2, 0)]


async def test_timer_scheduled_before_its_tenant_was_erased_creates_no_job(connection, producer, replica):
    await schedule(producer, "before", tenant="acme")
    await connection.execute("INSERT INTO outbox.erasure (tenant, erased_at) VALUES ('acme', now())")
    await schedule(producer, "after", tenant="acme")

    await fire(replica)

    assert (await column(connection, PAYLOADS), await column(connection, NAMES)) == (["after"], [])


REFUSE = """
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not today' USING ERRCODE = '{}'; END $$;
CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON outbox.job {}
    FOR EACH ROW WHEN (NEW.entity_key = 'bad') EXECUTE FUNCTION refuse()
"""


@pytest.mark.parametrize(("error", "when"), [("P0001", ""), ("P0001", "INITIALLY DEFERRED"), ("assert_failure", "")])
async def test_timer_whose_job_is_rejected_is_marked_failed_until_rescheduled(owner_connection, copy, error, when):
    await owner_connection.execute(REFUSE.format(error, when).encode())
    for name in ("a", "bad", "c"):
        await schedule(owner_connection, name, entity_key=name)

    async with Database(copy, name="test") as database:
        assert await make_timer_loop(database).step() == math.inf

    assert await column(owner_connection, PAYLOADS) == ["a", "c"]
    assert await rows(owner_connection, "SELECT name, error FROM outbox.timer WHERE failed_at <= now()") == [
        ("bad", "not today")
    ]
    assert await fire(owner_connection) == (0, 0)
    assert await schedule(owner_connection, "bad", DAY, keep_time=True) > await value(owner_connection, "SELECT now()")
    assert await rows(owner_connection, "SELECT failed_at, error FROM outbox.timer") == [(None, None)]


async def test_disk_full_error_is_raised_instead_of_marking_the_timer_failed(owner_connection):
    await owner_connection.execute(REFUSE.format("disk_full", "").encode())
    await schedule(owner_connection, entity_key="bad")

    with pytest.raises(errors.DiskFull):
        await fire(owner_connection)


async def test_duplicate_job_id_error_is_raised_instead_of_marking_the_timer_failed(connection):
    await insert(connection)
    await insert(connection)
    await connection.execute("SELECT setval('outbox.job_id_seq', 1, false)")
    await schedule(connection)

    with pytest.raises(errors.UniqueViolation, match="job_pkey"):
        await fire(connection)


async def test_firing_skips_a_timer_whose_job_would_wait_on_a_unique_index_conflict(owner_connection, copy):
    await owner_connection.execute("CREATE UNIQUE INDEX ON outbox.job (idempotency_key)")
    await schedule(owner_connection, idempotency_key="held")
    await schedule(owner_connection, "b")

    async with connected(copy) as producer, producer.transaction(force_rollback=True):
        await insert(producer, idempotency_key="held")
        assert await fire(owner_connection) == (1, 0)

    assert await fire(owner_connection) == (1, 0)


@pytest.mark.parametrize("table", ["job", "destination", "routing_failure"])
async def test_firing_holds_no_timer_locks_while_waiting_for_a_table_lock(
    database, connection, producer, replica, table
):
    await schedule(producer)
    async with connected(database) as migration, migration.transaction():
        await migration.execute(f"LOCK outbox.{table}".encode())
        firing = asyncio.create_task(fire(replica))
        await until_blocked(connection, replica)
        assert await unschedule(producer)

    assert await firing == (0, 0)


async def test_firing_and_unschedule_read_few_extra_pages_with_10000_future_timers(connection):
    async def pages() -> int:
        await schedule(connection)
        await schedule(connection, "b", 2 * DAY)
        async with connection.transaction():
            before = await value(connection, PAGES)
            assert (await fire(connection), await unschedule(connection, "b")) == ((1, 0), True)
            return await value(connection, PAGES) - before

    # Make the session cache its query plans while the table is nearly empty.
    few = [await pages() for _ in range(8)][-1]
    await connection.execute(MANY, (DAY, 10_000))

    assert 0 < await pages() <= few + 15


@pytest.mark.parametrize("role", ["plain", "hostile"], indirect=True)
async def test_timer_loop_continues_immediately_with_a_backlog_then_waits_for_the_next_timer(connection, open_database):
    await connection.execute(MANY, (-DAY, 150))
    await schedule(connection, after=DAY)
    loop = make_timer_loop(await open_database())

    assert await loop.step() == 0
    assert await loop.step() == pytest.approx(DAY.total_seconds(), abs=600)
    assert len(await column(connection, PAYLOADS)) == 150


async def test_timer_loop_waits_briefly_if_the_due_timer_is_locked(connections, producer):
    await schedule(producer)
    async with producer.transaction():
        await unschedule(producer)
        assert 0 < await make_timer_loop(connections).step() < 1


async def test_timer_loop_fires_nothing_until_a_heartbeat_reports_that_timers_exist(connection, connections):
    await schedule(connection)

    assert await make_timer_loop(connections, has_timers=False).step() == math.inf
    assert await column(connection, NAMES) == ["a"]
