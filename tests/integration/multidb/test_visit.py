"""When a short visit may reuse the last answer, and which breakers a visit records."""

import json
import re

import pytest
from psycopg.rows import dict_row

from relay.database.statements import SQL

VISIT = {
    "name": "r",
    "version": "1",
    "every_s": 300.0,
    "destinations": ["shop"],
    "endpoints": True,
    "maintenance_every_s": 60.0,
    "sifts": True,
}
VISIT["findings"] = None
JOB = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
RUN = "UPDATE outbox.job SET status = 'running', claims = 1, locked_by = 'r', locked_until = now()"
FINISH = "UPDATE outbox.job SET status = 'done', finished_at = now(), holds_lane = false"
PAUSE = """INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('shop', now(), 'a test')
           ON CONFLICT (name) DO UPDATE SET paused_at = now(), paused_why = 'a test'"""
FAIL_ROUTING = "INSERT INTO outbox.routing_failure (job_id) VALUES (1)"


async def calm(connection, **other):
    [(text, *_)] = await (await connection.execute(SQL["visit"], VISIT | other)).fetchall()
    return text


async def test_a_visit_does_not_count_as_a_change(connection):
    first = await calm(connection)

    assert first is not None
    assert await calm(connection, name="another") == first


@pytest.mark.parametrize("work", [[JOB], [JOB, RUN], [FAIL_ROUTING]], ids=["pending", "running", "routing"])
async def test_a_database_with_work_is_not_calm(connection, work):
    for statement in work:
        await connection.execute(statement)

    assert await calm(connection) is None


async def test_a_job_that_another_replica_has_finished_is_a_change(connection):
    before = await calm(connection)
    await connection.execute(JOB)
    await connection.execute(FINISH)

    assert await calm(connection) not in {before, None}


async def test_a_new_timer_is_a_change(connection):
    before = await calm(connection)
    await connection.execute("SELECT outbox.schedule('t', 'n', now() + interval '1 day', '{}')")

    assert await calm(connection) != before


async def test_a_sample_that_becomes_old_is_a_change(connection):
    await connection.execute(SQL["sample_write"], {"locked_by": "r", "gauges": "[]", "mark": None})

    assert await calm(connection, maintenance_every_s=3_600.0) != await calm(connection, maintenance_every_s=0.0)


def test_a_short_visit_reads_every_table_whose_rows_are_work_at_once():
    def tables(text):
        return set(re.findall(r"FROM outbox\.(\w+)", text))

    # The replays are read in a query of their own.
    at_once = tables(SQL["visit_work"].decode().partition("\ndue AS")[2].partition("THEN now()")[0]) | {"replay"}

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
async def test_a_visit_records_only_a_breaker_whose_end_will_wake_the_database(connection, change, recorded):
    await connection.execute(JOB)
    await connection.execute(change)
    await calm(connection)

    breakers = json.dumps({"shop": ["open", 30], "mail": ["held", 30]})
    await connection.execute(SQL["visit_breakers"], {"breakers": breakers, "soon_s": 120.0})

    [visit] = await (await connection.cursor(row_factory=dict_row).execute(SQL["last_visit"])).fetchall()
    assert list(visit["breakers"]) == recorded
