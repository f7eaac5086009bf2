"""Timers: what scheduling and unscheduling do, what a firing does, and who waits for whom."""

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
# The pages of outbox.timer and its indexes that this transaction has read.
PAGES = """
SELECT sum(pg_stat_get_xact_blocks_fetched(c.oid))
  FROM pg_class c
 WHERE c.relnamespace = 'outbox'::regnamespace AND c.relname LIKE 'timer%'
"""
DAY = timedelta(days=1)


async def schedule(connection: Connection, name: str | None = "a", after: timedelta = timedelta(), **arguments):
    """Returns the timer's time. Its payload is its name, unless `arguments` have one."""
    arguments = {"topic": "reminder", "name": name, "payload": json.dumps(name), "destination": "shop"} | arguments
    named = sql.SQL(", ").join(sql.SQL("{} => %s").format(sql.Identifier(each)) for each in arguments)
    query = sql.SQL("SELECT outbox.schedule(run_at => now() + %s, {})").format(named)
    return await value(connection, query, after, *arguments.values())


async def unschedule(connection: Connection, name: str | None = "a", tenant: str | None = None) -> bool:
    return await value(connection, "SELECT outbox.unschedule('reminder', %s, %s)", name, tenant)


async def fire(connection: Connection) -> tuple[int, int]:
    [counts] = await rows(connection, FIRE)
    return counts


def firer(database: Database, *, has_timers: bool = True) -> TimerLoop:
    return TimerLoop(database, has_timers=lambda: has_timers, on_fired=lambda: None)


@pytest.fixture
async def own(copy):
    """The owner's connection to `copy`."""
    async with connected(copy) as connection:
        yield connection


@pytest.fixture
async def copy(postgres, template):
    """A database whose schema the test may change."""
    async with temporary_database(postgres, template, "timers") as dsn:
        yield dsn


async def test_a_due_timer_becomes_a_job_for_each_subscriber_once(connection, producer, replica):
    await subscribe(connection, "crm", "reminder")
    await subscribe(connection, "mail", "*")
    await schedule(producer, destination=None)
    await schedule(producer, "later", DAY)

    assert [await fire(replica), await fire(replica)] == [(1, 0), (0, 0)]
    jobs = await rows(connection, "SELECT destination, payload, run_at <= now() FROM outbox.job ORDER BY id")
    assert jobs == [("crm", "a", True), ("mail", "a", True)]
    assert await column(connection, NAMES) == ["later"]


async def test_topic_tenant_and_name_identify_a_timer(connection, producer):
    for other in ({}, {"tenant": "acme"}, {"tenant": "globex"}, {"topic": "other"}, {"name": "b"}):
        await schedule(producer, **other)

    assert [await unschedule(producer, tenant=each) for each in (None, None, "acme")] == [True, False, True]
    left = await rows(connection, "SELECT tenant, topic, name FROM outbox.timer ORDER BY 1, 2")
    assert left == [("", "other", "a"), ("", "reminder", "b"), ("globex", "reminder", "a")]


@pytest.mark.parametrize("keep_time", [False, True])
async def test_scheduling_again_replaces_the_content_and_may_keep_the_time(connection, producer, keep_time):
    first = await schedule(producer, after=DAY, entity_key="old", keep_time=keep_time)
    second = await schedule(producer, after=2 * DAY, payload="2", keep_time=keep_time)

    assert second == first if keep_time else second >= first + DAY
    assert await rows(connection, "SELECT run_at, payload, entity_key FROM outbox.timer") == [(second, 2, None)]


async def test_new_content_is_not_as_old_as_the_overdue_time_that_it_keeps(connection, producer, replica):
    await schedule(producer)
    await connection.execute(AGE)
    await schedule(producer, keep_time=True)
    replaced_at = await value(connection, "SELECT created_at FROM outbox.timer")
    await fire(replica)

    assert await value(connection, "SELECT scheduled_at FROM outbox.job") == replaced_at


async def test_each_firing_has_a_new_key_unless_the_producer_gave_one(connection, producer, replica):
    for key in (None, None, "mine"):
        await schedule(producer, idempotency_key=key)
        await fire(replica)

    first, second, third = await column(connection, "SELECT idempotency_key FROM outbox.job ORDER BY id")
    assert (first != second, third) == (True, "mine")


async def test_a_firing_that_is_repeated_as_after_a_restore_has_the_same_key(producer, replica):
    await schedule(producer)
    keys = []
    for _ in range(2):
        async with replica.transaction(force_rollback=True):
            await fire(replica)
            keys.append(await value(replica, "SELECT idempotency_key FROM outbox.job"))

    assert keys[0] == keys[1]


@pytest.mark.parametrize("name", [None, "", "é" * 257])
async def test_a_timer_needs_a_name(producer, name):
    with pytest.raises(errors.CheckViolation, match="timer_name_is_1_to_512_bytes"):
        await schedule(producer, name)


@pytest.mark.parametrize(("name", "tenant"), [(None, None), ("", None), ("a", "")])
async def test_unscheduling_a_timer_that_cannot_exist_is_an_error(producer, name, tenant):
    with pytest.raises(errors.InvalidParameterValue, match="needs a topic and a name"):
        await unschedule(producer, name, tenant)


@pytest.mark.parametrize(("ending", "sent"), [("COMMIT", ["b"]), ("ROLLBACK", ["b", "a"])])
async def test_a_firing_passes_a_timer_that_is_being_taken_back(connection, producer, replica, ending, sent):
    await schedule(producer)
    await schedule(producer, "b")
    await producer.execute("BEGIN")
    assert await unschedule(producer)

    assert await fire(replica) == (1, 0)
    await producer.execute(ending)
    await fire(replica)

    assert await column(connection, PAYLOADS) == sent


@pytest.mark.parametrize(("ending", "taken_back"), [("COMMIT", False), ("ROLLBACK", True)])
async def test_unscheduling_waits_for_a_firing_so_that_the_next_job_follows_the_timers(
    connection, producer, replica, ending, taken_back
):
    await schedule(producer, entity_key="order")
    await replica.execute("BEGIN")
    await fire(replica)
    taking_back = asyncio.create_task(unschedule(producer))
    await until_blocked(connection, producer)

    await replica.execute(ending)

    assert await taking_back is taken_back
    await insert(producer, entity_key="order", payload='"paid"')
    assert await column(connection, PAYLOADS) == (["paid"] if taken_back else ["a", "paid"])


async def test_scheduling_during_a_firing_makes_a_new_timer_with_its_own_time(connection, producer, replica):
    fired_at = await schedule(producer)
    async with replica.transaction():
        await fire(replica)
        scheduling = asyncio.create_task(schedule(producer, after=DAY, keep_time=True))
        await until_blocked(connection, producer)

    assert await scheduling >= fired_at + DAY
    assert (await column(connection, PAYLOADS), await column(connection, NAMES)) == (["a"], ["a"])


async def test_unscheduling_finds_a_timer_that_is_being_moved(connection, producer, replica):
    await schedule(producer)
    async with connection.transaction():
        await schedule(connection, after=DAY)
        taking_back = asyncio.create_task(unschedule(producer))
        await until_blocked(replica, producer)

    assert await taking_back


async def test_repeatable_read_does_not_take_back_a_timer_that_has_fired_since_its_snapshot(producer, replica):
    await schedule(producer)
    await producer.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    await fire(replica)

    with pytest.raises(errors.SerializationFailure):
        await unschedule(producer)


async def test_overdue_timers_fire_by_the_hundred_in_order_and_at_one_replica_at_a_time(connection, replica):
    await connection.execute(MANY, (timedelta(seconds=1), 250))
    await connection.execute(AGE)

    async with replica.transaction():
        assert [await fire(replica), await fire(connection)] == [(100, 0), (0, 0)]

    assert [await fire(connection), await fire(replica)] == [(100, 0), (50, 0)]
    assert await column(connection, PAYLOADS) == list(range(1, 251))


async def test_a_firing_leaves_the_lock_timeout_for_the_commit_as_it_was(replica):
    async with replica.transaction():
        await replica.execute("SET LOCAL lock_timeout = '7s'")
        await fire(replica)
        assert await value(replica, "SHOW lock_timeout") == "7s"


async def test_large_timers_fire_a_few_at_a_time(producer, replica):
    for name in "abcdef":
        await schedule(producer, name, payload=json.dumps("x" * (2**20 - 2)))

    assert [await fire(replica), await fire(replica)] == [(4, 0), (2, 0)]


async def test_a_timer_from_before_its_tenants_erasure_gets_no_job(connection, producer, replica):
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
async def test_a_timer_whose_job_is_refused_is_set_aside_until_it_is_scheduled_again(own, copy, error, when):
    await own.execute(REFUSE.format(error, when).encode())
    for name in ("a", "bad", "c"):
        await schedule(own, name, entity_key=name)

    async with Database(copy, name="test") as database:
        assert await firer(database).step() == math.inf

    assert await column(own, PAYLOADS) == ["a", "c"]
    assert await rows(own, "SELECT name, error FROM outbox.timer WHERE failed_at <= now()") == [("bad", "not today")]
    assert await fire(own) == (0, 0)
    assert await schedule(own, "bad", DAY, keep_time=True) > await value(own, "SELECT now()")
    assert await rows(own, "SELECT failed_at, error FROM outbox.timer") == [(None, None)]


async def test_a_fault_of_the_server_sets_no_timer_aside(own):
    await own.execute(REFUSE.format("disk_full", "").encode())
    await schedule(own, entity_key="bad")

    with pytest.raises(errors.DiskFull):
        await fire(own)


async def test_a_sequence_that_is_behind_sets_no_timer_aside(connection):
    await insert(connection)
    await insert(connection)
    await connection.execute("SELECT setval('outbox.job_id_seq', 1, false)")
    await schedule(connection)

    with pytest.raises(errors.UniqueViolation, match="job_pkey"):
        await fire(connection)


async def test_a_firing_does_not_wait_for_a_producer_that_holds_a_key_of_a_unique_index(own, copy):
    await own.execute("CREATE UNIQUE INDEX ON outbox.job (idempotency_key)")
    await schedule(own, idempotency_key="held")
    await schedule(own, "b")

    async with connected(copy) as producer, producer.transaction(force_rollback=True):
        await insert(producer, idempotency_key="held")
        assert await fire(own) == (1, 0)

    assert await fire(own) == (1, 0)


@pytest.mark.parametrize("table", ["job", "destination", "routing_failure"])
async def test_a_firing_that_waits_for_a_table_has_locked_no_timer(database, connection, producer, replica, table):
    await schedule(producer)
    async with connected(database) as migration, migration.transaction():
        await migration.execute(f"LOCK outbox.{table}".encode())
        firing = asyncio.create_task(fire(replica))
        await until_blocked(connection, replica)
        assert await unschedule(producer)

    assert await firing == (0, 0)


async def test_future_timers_cost_a_firing_and_an_unschedule_no_pages(connection):
    async def pages() -> int:
        await schedule(connection)
        await schedule(connection, "b", 2 * DAY)
        async with connection.transaction():
            before = await value(connection, PAGES)
            assert (await fire(connection), await unschedule(connection, "b")) == ((1, 0), True)
            return await value(connection, PAGES) - before

    # The session makes its plans while the table is nearly empty.
    few = [await pages() for _ in range(8)][-1]
    await connection.execute(MANY, (DAY, 10_000))

    assert 0 < await pages() <= few + 15


@pytest.mark.parametrize("role", ["plain", "hostile"], indirect=True)
async def test_the_loop_goes_on_at_once_in_a_burst_and_then_waits_for_the_next_timer(connection, open_database):
    await connection.execute(MANY, (-DAY, 150))
    await schedule(connection, after=DAY)
    loop = firer(await open_database())

    assert await loop.step() == 0
    assert await loop.step() == pytest.approx(DAY.total_seconds(), abs=600)
    assert len(await column(connection, PAYLOADS)) == 150


async def test_the_loop_pauses_for_a_timer_that_is_locked(connections, producer):
    await schedule(producer)
    async with producer.transaction():
        await unschedule(producer)
        assert 0 < await firer(connections).step() < 1


async def test_the_loop_sends_nothing_until_a_heartbeat_has_seen_a_timer(connection, connections):
    await schedule(connection)

    assert await firer(connections, has_timers=False).step() == math.inf
    assert await column(connection, NAMES) == ["a"]
