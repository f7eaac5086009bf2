"""Which findings emit `relay.job.delayed` and `relay.job.recovered` events, and what the incident checks cost."""

import asyncio
import json
import random

import pytest
from psycopg import sql

from relay.database.clock import DatabaseClock
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.maintenance.gauges import Sampler
from relay.maintenance.incidents.observations import INCIDENT_CODES
from relay.telemetry.counters import Counters
from tests.support.engine.jobs import Jobs
from tests.support.incident_tracker import check_twice, make_tracker
from tests.support.queries import rows
from tests.support.schema.queries import STUCK_CAPTURE
from tests.support.schema.tracker import sale_capture
from tests.support.web.incident import record_incident

pytestmark = pytest.mark.usefixtures("_replica_heartbeats")

LATE = """INSERT INTO outbox.job (destination, topic, payload, created_at, run_at)
          VALUES ('{}', 't', '1', now() - interval '1 h', now() - interval '1 h')"""
TIMER = "UPDATE outbox.timer SET run_at = now() - interval '1 h'"
CAUSES = {
    "jobs_failing": (
        "billing",
        LATE.format("billing"),
        "UPDATE outbox.job SET attempts = 3, claims = 3 WHERE topic = 't'",
    ),
    "jobs_overdue": ("billing", LATE.format("billing")),
    "jobs_orphaned": ("typo", LATE.format("typo")),
    "destination_unserved": ("new", "INSERT INTO outbox.destination (name) VALUES ('new')", LATE.format("new")),
    "topic_unlisted": (
        "billing",
        LATE.format("billing"),
        "UPDATE outbox.job SET run_at = now() + interval '1 h' WHERE status = 'pending' AND destination = 'billing'",
        "INSERT INTO outbox.unlisted_topic VALUES ('billing', 't', now() - interval '1 h')",
        "INSERT INTO outbox.parked_job SELECT 'billing', 't', max(id), 0 FROM outbox.job",
    ),
    "jobs_unrouted": ("outbox:routing", "INSERT INTO outbox.job (topic, payload) VALUES ('typo', '1')"),
    "timers_overdue": ("outbox:timers", TIMER),
    "timers_set_aside": ("outbox:timers", TIMER + ", failed_at = now(), error = 'no'"),
    "capture_stuck": ("capture:issues", STUCK_CAPTURE),
    "capture_rows_unusable": ("outbox:captures", LATE.format("capture-fault")),
}
DELIVER = "DELETE FROM outbox.job WHERE destination = 'billing' AND status <> 'done'"
HOUR_AGO = sql.SQL("now() - interval '1 h'")


@pytest.fixture
async def pool(database):
    async with Database(database, name="test") as found:
        yield found


async def prepare(connection, *, healthy=False):
    await record_incident(connection, repaired=healthy, others=0 if healthy else 4)
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('ops', '{relay.job.*}')")
    await connection.execute("UPDATE outbox.replica SET destinations = destinations || '{ops}'")


async def events(connection):
    query = """SELECT split_part(topic, '.', 3), entity_key, payload #>> '{data,code}'
                 FROM outbox.job WHERE destination = 'ops' ORDER BY id"""
    return await rows(connection, query)


def sampler(pool, *, every_s=0.0, **sections):
    return Sampler(
        pool,
        Counters([]),
        locked_by="a",
        clock=DatabaseClock(),
        every_s=lambda: every_s,
        rng=random.Random(1),
        incidents=make_tracker(pool, **sections),
    )


async def sample(pool, times=3, **sections):
    one = sampler(pool, **sections)
    for _ in range(times):
        await one.step()


@pytest.mark.parametrize("code", sorted(INCIDENT_CODES - {"capture_broken", "capture_documents_unusable"}))
async def test_sampler_emits_one_job_delayed_event_for_a_persistent_problem(connection, pool, code):
    subject, *statements = CAUSES[code]
    await prepare(connection, healthy=True)
    await connection.execute(";".join(statements))
    await sample(pool)
    assert await events(connection) == [("delayed", subject, code)]


@pytest.mark.parametrize(
    "change",
    [
        "ALTER TABLE public.item DISABLE TRIGGER outbox_capture_insert",
        "DROP TABLE public.item; CREATE TABLE public.item (id integer PRIMARY KEY)",
    ],
)
async def test_broken_capture_opens_an_incident_even_without_waiting_jobs(connection, pool, change):
    await prepare(connection, healthy=True)
    await connection.execute("CREATE TABLE public.item (id integer PRIMARY KEY)")
    try:
        await connection.execute("SELECT outbox.capture('public.item')")
        await connection.execute(change)
        await sample(pool)
    finally:
        await connection.execute("DROP TABLE public.item")
    await sample(pool)
    expected = [(kind, "table:public.item", "capture_broken") for kind in ("delayed", "recovered")]
    assert await events(connection) == expected


async def test_unusable_document_opens_an_incident_even_without_waiting_changes(connection, pool):
    await prepare(connection, healthy=True)
    await connection.execute("CREATE TABLE public.sale (id integer PRIMARY KEY)")
    try:
        await connection.execute(sale_capture("sales"))
        await connection.execute(
            "INSERT INTO outbox.capture_document (capture, id, problem) VALUES ('sales', 1, 'big')"
        )
        await sample(pool)
    finally:
        await connection.execute("DROP TABLE public.sale CASCADE; SELECT outbox.stop_query_capture('sales')")
    assert await events(connection) == [("delayed", "capture:sales", "capture_documents_unusable")]


async def test_declared_capture_opens_an_incident_while_its_table_exists_without_it(connection, pool):
    captures = {"item": {"table": "public.item", "columns": ["id"]}}
    await prepare(connection, healthy=True)
    await sample(pool, captures=captures)
    assert await events(connection) == []
    await connection.execute("CREATE TABLE public.item (id integer PRIMARY KEY)")
    try:
        await sample(pool, captures=captures)
        await connection.execute("SELECT outbox.capture('public.item', columns => '{id}')")
        await sample(pool, captures=captures)
    finally:
        await connection.execute("DROP TABLE public.item")
    expected = [(kind, "table:public.item", "capture_broken") for kind in ("delayed", "recovered")]
    assert await events(connection) == expected


async def test_job_delayed_event_includes_the_topic_and_database_but_no_response_text(connection, pool):
    await prepare(connection)
    await connection.execute("UPDATE outbox.attempt SET detail = '500 payments_2027'")
    await check_twice(pool, "north")
    [(payload,)] = await rows(connection, "SELECT payload FROM outbox.job WHERE destination = 'ops'")
    assert (payload["destination"], payload["data"]["topics"]) == ("billing", ["order.paid"])
    assert payload["data"]["headline"].startswith("order.paid is failing")
    assert "--database north" in payload["data"]["remedy"]
    assert "payments_2027" not in json.dumps(payload)


async def test_job_delayed_event_about_unrouted_jobs_names_their_topic(connection, pool):
    await prepare(connection, healthy=True)
    await connection.execute(CAUSES["jobs_unrouted"][1])
    await check_twice(pool)
    query = "SELECT payload #>> '{data,headline}' FROM outbox.job WHERE destination = 'ops'"
    assert await rows(connection, query) == [("1 job has no destination (first topic: typo)",)]


async def test_concurrent_checks_write_one_event(connection, pool):
    await prepare(connection)
    for _ in range(2):
        await asyncio.gather(*(make_tracker(pool).check() for _ in range(3)))
    assert await events(connection) == [("delayed", "billing", "jobs_failing")]


ESCALATIONS = {
    "destination_paused": "UPDATE outbox.destination SET paused_at = now(), paused_why = 'x' WHERE name = 'billing'",
    "destination_failing": """DELETE FROM outbox.job WHERE status = 'done'; DELETE FROM outbox.last_delivery;
        UPDATE outbox.destination SET failing = true, failing_since = now(), failing_why = '500'
         WHERE name = 'billing'""",
    "dead_letters": """UPDATE outbox.job SET status = 'dead', finished_at = now(), planned_at = NULL
                        WHERE destination = 'billing' AND status = 'pending'""",
}


@pytest.mark.parametrize("code", ESCALATIONS)
async def test_escalation_to_a_more_severe_problem_emits_no_job_recovered_event(connection, pool, code):
    await prepare(connection)
    await check_twice(pool)
    await connection.execute(ESCALATIONS[code])
    assert [each.code for each in (await make_tracker(pool).check()).status.findings] == [code]
    await check_twice(pool)
    assert len(await events(connection)) == 1
    await connection.execute(DELIVER)
    await connection.execute("UPDATE outbox.destination SET paused_at = NULL, paused_why = NULL")
    await check_twice(pool)
    assert (await events(connection))[1:] == [("recovered", "billing", "jobs_failing")]


@pytest.mark.parametrize("code", ESCALATIONS)
async def test_problem_that_has_its_own_event_type_opens_no_incident(connection, pool, code):
    await prepare(connection)
    await connection.execute(ESCALATIONS[code])
    await check_twice(pool)
    assert await events(connection) == []


@pytest.mark.parametrize("attempts", [0, 3], ids=["overdue", "failing"])
async def test_overdue_relay_events_open_no_incident_but_overdue_ordinary_jobs_do(connection, pool, attempts):
    await prepare(connection, healthy=True)
    jobs, late = Jobs(connection), {"created_at": HOUR_AGO, "run_at": HOUR_AGO, "attempts": attempts, "claims": 3}
    await jobs.add(None, "search", topic="relay.job.dead", **late)
    await jobs.add(None, "search")
    await check_twice(pool)
    assert await events(connection) == []
    await jobs.add(None, "search", **late)
    await check_twice(pool)
    assert len(await events(connection)) == 1


@pytest.mark.parametrize("attempts", [0, 3], ids=["import", "retries after an outage"])
@pytest.mark.parametrize(("arriving", "expected"), [(0, 0), (2, 1)], ids=["shrinking", "growing"])
async def test_growing_backlog_opens_an_incident_but_a_shrinking_backlog_does_not(
    connection, pool, attempts, arriving, expected
):
    await prepare(connection, healthy=True)
    jobs = Jobs(connection)
    ids = await jobs.add_many(9, None, "search", created_at=HOUR_AGO, run_at=HOUR_AGO, attempts=attempts, claims=3)
    for job_id in ids[:3]:
        await connection.execute(
            "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now() WHERE id = %s", [job_id]
        )
        await jobs.add_many(arriving, None, "search")
        assert (await make_tracker(pool).check()).status.findings
    assert len(await events(connection)) == expected


async def fail(connection, job_ids, detail):
    await connection.execute(
        """INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, duration_s)
           SELECT id, 4, 3, now(), 'a', 'status', %s, 0.1 FROM unnest(%s::bigint[]) AS id""",
        [detail, job_ids],
    )


@pytest.mark.parametrize(
    ("arriving", "other_error", "expected"),
    [(0, None, 0), (2, None, 1), (0, "500 Internal Server Error", 1)],
    ids=["shrinking", "growing", "shrinking, but one job keeps failing"],
)
async def test_backlog_limited_by_429_opens_an_incident_only_if_it_grows_or_has_other_errors(
    connection, pool, arriving, other_error, expected
):
    await prepare(connection, healthy=True)
    jobs, late = Jobs(connection), {"created_at": HOUR_AGO, "run_at": HOUR_AGO, "claims": 4}
    if other_error:
        await fail(connection, [await jobs.add(None, "search", attempts=4, **late)], other_error)
    ids = await jobs.add_many(9, None, "search", attempts=3, **late)
    await fail(connection, ids, "429 Too Many Requests")
    for job_id in ids[:3]:
        await jobs.change(job_id, "status = 'done', holds_lane = false, finished_at = now()")
        await jobs.add_many(arriving, None, "search")
        assert [each.code for each in (await make_tracker(pool).check()).status.findings] == ["jobs_failing"]
    assert len(await events(connection)) == expected


@pytest.mark.parametrize("code", ["jobs_failing", "jobs_unrouted", "jobs_orphaned", "capture_rows_unusable"])
async def test_open_incident_is_reported_again_when_its_waiting_jobs_grow_tenfold(connection, pool, code):
    subject, *statements = CAUSES[code]
    await prepare(connection, healthy=True)
    counts = []
    for added in (1, 8, 1):
        await connection.execute(";".join(statements * added))
        await check_twice(pool)
        counts.append(len(await events(connection)))
    query = "SELECT payload -> 'data' FROM outbox.job WHERE destination = 'ops' ORDER BY id"
    [(first,), (second,)] = await rows(connection, query)
    assert counts == [1, 1, 2]
    assert (second["subject"], second["code"], second["since"]) == (subject, code, first["since"])
    assert second["headline"].endswith("grown from 1 to 10 jobs")


async def test_burst_of_healthy_jobs_does_not_count_as_growth_of_an_open_incident(connection, pool):
    await prepare(connection)
    await check_twice(pool)
    await Jobs(connection).add_many(500, None, "billing")
    await check_twice(pool)
    assert len(await events(connection)) == 1


async def test_incident_state_is_cleared_when_the_last_subscriber_unsubscribes(connection, pool):
    await prepare(connection)
    await check_twice(pool)
    await connection.execute("UPDATE outbox.destination SET topics = '{}' WHERE name = 'ops'")
    await sample(pool, 1)
    assert await rows(connection, "SELECT incidents, next_check_at FROM outbox.incident_state") == [({}, None)]


async def test_failed_incident_check_is_logged_and_does_not_fail_the_sampler(connection, pool, caplog):
    await prepare(connection)
    await connection.execute("ALTER TABLE outbox.incident_state ADD CONSTRAINT never CHECK (false)")
    try:
        await sample(pool, 2)
    finally:
        await connection.execute("ALTER TABLE outbox.incident_state DROP CONSTRAINT never")
    assert "incident_check_failed" in caplog.text


@pytest.fixture
def executed(monkeypatch):
    """Records the names of the statements that the relay runs."""
    names, found, run = {text: name for name, text in SQL.items()}, [], PipelineExecutor.run

    async def recording(self, statements):
        found.extend(names.get(text) for text, _ in statements)
        return await run(self, statements)

    monkeypatch.setattr(PipelineExecutor, "run", recording)
    return found


async def test_sampler_runs_no_incident_queries_on_a_healthy_database(connection, pool, executed):
    await prepare(connection, healthy=True)
    await Jobs(connection).add_many(5, None, "search")
    await sample(pool)
    await sampler(pool).force_sample()
    assert "sample_scope" in executed
    assert not {"incident_read", "finding_outbox"} & set(executed)


async def test_failing_topic_gauge_and_incident_check_share_one_diagnosis_query(connection, pool, executed):
    await prepare(connection)
    one = sampler(pool, every_s=3_600)
    await one.force_sample()
    await connection.execute(
        "UPDATE outbox.incident_state SET incidents = jsonb_set(incidents, '{billing,after_s}', '600')"
    )
    executed.clear()
    await one.force_sample()
    assert (executed.count("finding_outbox"), executed.count("incident_write")) == (1, 1)
    assert any(each.name == "relay.topic.failing" for each in one.gauges)


async def test_starting_replica_keeps_the_failing_topic_gauge_of_a_late_destination(connection, pool):
    await prepare(connection)
    first, started = sampler(pool), sampler(pool, every_s=3_600)
    await first.force_sample()
    await first.force_sample()
    await started.step()
    assert any(each.name == "relay.topic.failing" for each in started.gauges)


async def test_forced_first_sample_of_a_late_backlog_is_written_only_after_the_count(connection, pool, executed):
    await prepare(connection)
    await sampler(pool).force_sample()
    executed.clear()
    await sampler(pool).force_sample()
    assert executed.index("backlog") < executed.index("sample_write")
