"""The statements that set the idle flag, which enables NOTIFY, and that measure the producers' commit rate."""

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.engine.fleet.store import FleetStore
from relay.model.served import ServedDestinations
from tests.support.databases import connected
from tests.support.queries import value

INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', 'shop', '{}' FROM generate_series(1, %s)"
FLAG = "SELECT pg_sequence_last_value('outbox.idle')"


@pytest.mark.parametrize(("commits", "jobs_in_each"), [(0, 1), (7, 1), (3, 10), (30, 10)])
async def test_producer_activity_counts_a_multi_job_transaction_as_one_commit(store, connection, commits, jobs_in_each):
    await connection.execute(INSERT, [5])
    before = await store.producer_activity(after_id=None)
    for _ in range(commits):
        await connection.execute(INSERT, [jobs_in_each])
    after = await store.producer_activity(after_id=before.last_id)
    assert after.commits == pytest.approx(commits)


async def test_first_producer_activity_query_counts_the_commits_of_the_last_second(store, connection):
    for _ in range(7):
        await connection.execute(INSERT, [2])
    # Move the last six jobs into the future and the rest into the past, so that the result does not depend on timing.
    await connection.execute("UPDATE outbox.job SET created_at = created_at + sign(id - 8.5) * interval '1 h'")
    assert (await store.producer_activity(after_id=None)).commits == 3


async def test_producer_activity_counts_each_already_deleted_job_as_one_commit(store, connection):
    await connection.execute(INSERT, [1])
    before = await store.producer_activity(after_id=None)
    await connection.execute(INSERT, [7])
    await connection.execute("DELETE FROM outbox.job")
    assert (await store.producer_activity(after_id=before.last_id)).commits == 7


async def test_producer_activity_covers_a_transaction_open_when_the_idle_flag_was_set(store, database):
    async with await psycopg.AsyncConnection.connect(database) as producer:
        await producer.execute(INSERT, [1])
        its_id = await value(producer, "SELECT pg_current_xact_id()::text::bigint")
        await store.set_idle_flag(idle=True)
        found = await store.producer_activity(after_id=None)
    assert found.oldest_transaction <= its_id < found.next_transaction


async def test_replicas_are_notified_only_when_the_idle_flag_changes_from_set_to_clear(store, connection):
    await connection.execute("LISTEN outbox")
    for idle in (False, True, True, False, False):
        await store.set_idle_flag(idle=idle)
    async with connected(connection.info.dsn) as other:
        await other.execute("NOTIFY outbox, 'the end'")
    assert [each.payload async for each in connection.notifies(timeout=30, stop_after=2)] == ["flag lowered", "the end"]


async def test_databases_on_one_server_report_the_same_server_identity(store, new_database):
    await migrate(new_database)
    async with Database(new_database, name="other") as other:
        fleets = [FleetStore(each, ServedDestinations(), name="one") for each in (store.database, other)]
        for fleet in fleets:
            await fleet.heartbeat({}, idle=False, time_commit=True)
    assert len({fleet.commit_latency.server for fleet in fleets}) == 1
