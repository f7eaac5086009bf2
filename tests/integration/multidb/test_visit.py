"""When a visit to a sleeping database can reuse the last work check, and which circuit breakers a visit records."""

import json
import re

import pytest
from psycopg.rows import dict_row

from relay.captures.declared import to_parameter
from relay.database.statements import CONSTANT_PARAMETERS, SQL
from relay.model.captures import DeclaredCapture
from relay.text.table_names import TableName

VISIT = {
    "name": "r",
    "version": "1",
    "every_s": 300.0,
    "destinations": ["shop"],
    "endpoints": True,
    "maintenance_every_s": 60.0,
    "max_capture_retry_s": 150.0,
    "sifts": True,
    "captures": "[]",
}
VISIT["findings"] = None
JOB = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
RUN = "UPDATE outbox.job SET status = 'running', claims = 1, locked_by = 'r', locked_until = now()"
FINISH = "UPDATE outbox.job SET status = 'done', finished_at = now(), holds_lane = false"
PAUSE = """INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('shop', now(), 'a test')
           ON CONFLICT (name) DO UPDATE SET paused_at = now(), paused_why = 'a test'"""
FAIL_ROUTING = "INSERT INTO outbox.routing_failure (job_id) VALUES (1)"


async def read_change_token(connection, **other):
    [(text, *_)] = await (await connection.execute(SQL["visit"], VISIT | other)).fetchall()
    return text


async def test_periodic_check_of_a_sleeping_database_does_not_alter_the_change_token(connection):
    first = await read_change_token(connection)

    assert first is not None
    assert await read_change_token(connection, name="another") == first


@pytest.mark.parametrize("work", [[JOB], [JOB, RUN], [FAIL_ROUTING]], ids=["pending", "running", "routing"])
async def test_change_token_is_null_while_the_database_has_work(connection, work):
    for statement in work:
        await connection.execute(statement)

    assert await read_change_token(connection) is None


async def test_job_finished_by_another_replica_alters_the_change_token(connection):
    before = await read_change_token(connection)
    await connection.execute(JOB)
    await connection.execute(FINISH)

    assert await read_change_token(connection) not in {before, None}


async def test_operation_requests_maintenance_even_if_its_log_entry_was_deleted(connection, empty_log):
    async def needs_maintenance():
        check = VISIT | {"held": [], "held_retries": [], "skipping": [], "until_idle": False}
        cursor = await connection.cursor(row_factory=dict_row).execute(SQL["visit_work"], CONSTANT_PARAMETERS | check)
        return (await cursor.fetchone())["needs_maintenance"]

    await connection.execute(SQL["sample_write"], {"locked_by": "r", "gauges": "[]", "mark": None})
    before = await read_change_token(connection)
    assert not await needs_maintenance()
    await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('ada', 'cancel')")
    await empty_log()

    assert await read_change_token(connection) != before
    assert await needs_maintenance()


async def test_new_timer_alters_the_change_token(connection):
    before = await read_change_token(connection)
    await connection.execute("SELECT outbox.schedule('t', 'n', now() + interval '1 day', '{}')")

    assert await read_change_token(connection) != before


async def test_outdated_gauge_sample_alters_the_change_token(connection):
    await connection.execute(SQL["sample_write"], {"locked_by": "r", "gauges": "[]", "mark": None})

    assert await read_change_token(connection, maintenance_every_s=3_600.0) != await read_change_token(
        connection, maintenance_every_s=0.0
    )


async def test_visit_asks_for_an_incident_check_while_a_table_lacks_its_declared_capture(connection):
    captures = to_parameter([DeclaredCapture(TableName("public", "item"), "items", None)])
    results = []
    async with connection.transaction(force_rollback=True):
        for change in (
            "INSERT INTO outbox.destination (name, topics) VALUES ('ops', '{relay.job.*}')",
            "CREATE TABLE public.item (id integer PRIMARY KEY)",
            "SELECT outbox.capture('public.item', topic => 'items')",
        ):
            await connection.execute(change)
            [(_, is_due, *_)] = await (
                await connection.execute(SQL["visit"], VISIT | {"captures": captures})
            ).fetchall()
            results.append(is_due)
    assert results == [False, True, False]


def test_change_token_and_full_check_look_for_immediate_work_in_the_same_tables():
    def tables(text):
        return set(re.findall(r"FROM outbox\.(\w+)", text))

    # visit_work.sql reads these in separate subqueries.
    at_once = tables(SQL["visit_work"].decode().partition("\ndue AS")[2].partition("THEN now()")[0])
    at_once |= {"replay", "query_capture", "capture_work"}

    assert at_once == tables(SQL["visit"].decode().partition("THEN ROW")[0])


@pytest.mark.parametrize(
    ("change", "recorded"),
    [
        ("UPDATE outbox.job SET priority = 3, attempts = 1, claims = 1", ["shop"]),
        ("UPDATE outbox.job SET run_at = now() + interval '1 min'", ["shop"]),
        ("UPDATE outbox.job SET run_at = now() + interval '1 day'", []),
        (PAUSE, []),
        (FINISH, []),
    ],
    ids=["a due retry", "due soon", "due later", "paused", "finished"],
)
async def test_periodic_check_records_a_breaker_only_if_its_destination_has_jobs_due_soon(connection, change, recorded):
    await connection.execute(JOB)
    await connection.execute(change)
    await read_change_token(connection)

    breakers = json.dumps({"shop": ["open", 30], "mail": ["held", 30]})
    await connection.execute(SQL["visit_breakers"], {"breakers": breakers, "soon_s": 120.0})

    [visit] = await (await connection.cursor(row_factory=dict_row).execute(SQL["last_visit"])).fetchall()
    assert list(visit["breakers"]) == recorded
