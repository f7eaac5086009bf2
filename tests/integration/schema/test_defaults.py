"""A producer may list every job column in an INSERT, as ORMs do, but must leave internal columns at their defaults."""

import pytest
from psycopg import errors

from tests.integration.schema.privileges import WRITABLE
from tests.support.queries import column, value
from tests.support.schema.rows import insert, subscribe

COLUMNS = "SELECT attname FROM pg_attribute WHERE attrelid = 'outbox.job'::regclass AND attnum > 0"
CHOSEN = {
    "id": "1000",
    "status": "done",
    "holds_lane": "false",
    "redrive": "true",
    "attempts": "1",
    "claims": "1",
    "locked_until": "2222-02-02",
    "finished_at": "2222-02-02",
    "locked_by": "me",
    "created_at": "2002-02-02",
    "scheduled_at": "2222-02-02",
    "reported_at": "2222-02-02",
    "discard_reason": "filtered",
    "superseded_by": "1",
    "revived": "true",
    "planned_at": "2222-02-02",
    "failure_since": "2002-02-02",
    "failure_kind": "rejected",
    "not_before": "2222-02-02",
    "uncompressed_bytes": "1",
    "relay_sequence": "1",
}
WITH_ID = "INSERT INTO outbox.job (id, topic, payload) OVERRIDING SYSTEM VALUE VALUES (%s, 'x', '{}')"


@pytest.mark.parametrize("count", [1, 3])
async def test_insert_accepts_the_default_keyword_in_every_optional_column(connection, producer, count):
    await subscribe(connection, "one", "*")
    await subscribe(connection, "two", "*")
    others = [name for name in await column(connection, COLUMNS) if name not in {"topic", "payload"}]
    row = "('x', '{}'" + ", DEFAULT" * len(others) + ")"
    statement = f"INSERT INTO outbox.job (topic, payload, {', '.join(others)}) VALUES {', '.join([row] * count)}"  # noqa: S608
    assert await column(producer, f"{statement} RETURNING id") == [1, 3, 5][:count]
    assert await column(connection, "SELECT destination FROM outbox.job ORDER BY id") == ["one", "two"] * count


async def test_producer_cannot_insert_a_non_default_value_in_an_internal_column(connection, producer):
    # schema/job.sql explains why `routed` is not checked.
    assert CHOSEN.keys() == set(await column(connection, COLUMNS)) - WRITABLE - {"routed"}
    for name, chosen in CHOSEN.items():
        statement = f"INSERT INTO outbox.job (topic, payload, {name}) OVERRIDING SYSTEM VALUE VALUES ('x', '{{}}', %s)"  # noqa: S608
        with pytest.raises(errors.InsufficientPrivilege) as refused:
            await producer.execute(statement, [chosen])
        assert refused.value.diag.column_name == name


@pytest.mark.parametrize("chosen", [-1, 1, 3, 1000, None])
async def test_producer_cannot_choose_a_job_id_even_after_inserting_jobs_in_the_session(connection, producer, chosen):
    assert [await insert(producer), await insert(producer)] == [1, 2]
    await connection.execute("DELETE FROM outbox.job WHERE id = 1")
    with pytest.raises(errors.InsufficientPrivilege):
        await producer.execute(WITH_ID, [chosen])


async def test_producer_role_has_insert_privilege_on_every_documented_column(connection):
    query = "SELECT name FROM unnest(%s::text[]) AS name WHERE has_column_privilege(%s, 'outbox.job', name, 'INSERT')"
    assert set(await column(connection, query, list(WRITABLE), "outbox_producer")) == WRITABLE


async def test_producer_cannot_choose_a_job_id_with_copy(producer):
    with pytest.raises(errors.InsufficientPrivilege):
        async with producer.cursor().copy("COPY outbox.job (id, topic, payload) FROM STDIN") as copy:
            await copy.write_row([1000, "x", "{}"])


async def test_explicit_job_id_is_replaced_if_the_transaction_already_inserted_a_job(connection, producer):
    async with producer.transaction():
        await insert(producer)
        await producer.execute(WITH_ID, [-5])
    assert await column(connection, "SELECT id FROM outbox.job ORDER BY id") == [1, 2]


async def test_inserted_value_may_come_from_a_function_that_inserts_another_job(connection, producer):
    await producer.execute(
        "INSERT INTO outbox.job (topic, payload) VALUES ('outer', to_json(outbox.enqueue_ordered('inner', 'e', '{}')))"
    )
    assert await column(connection, "SELECT topic FROM outbox.job ORDER BY id") == ["inner", "outer"]


async def test_table_owner_can_insert_a_job_with_an_explicit_id(connection):
    await connection.execute(WITH_ID, [1000])
    assert await value(connection, "SELECT id FROM outbox.job") == 1000


@pytest.mark.parametrize(
    ("values", "error"),
    [("'x', true", errors.InsufficientPrivilege), ("'relay.job.dead', false", errors.CheckViolation)],
    ids=["a column of the relay", "a reserved topic"],
)
async def test_producer_cannot_bypass_validation_by_setting_outbox_inserter_during_fan_out(
    connection, producer, values, error
):
    await subscribe(connection, "one", "*")
    await subscribe(connection, "two", "*")
    with pytest.raises(error):
        await producer.execute(
            "INSERT INTO outbox.job (topic, redrive, payload)"  # noqa: S608
            " SELECT v.topic, v.redrive, to_json(set_config('outbox.inserter', 'postgres', false))"
            f"  FROM (VALUES ('x', false), ({values})) AS v (topic, redrive)"
        )
