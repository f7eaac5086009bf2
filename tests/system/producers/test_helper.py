"""`outbox_producer` inserts jobs unchanged, in the caller's transaction, with the current trace."""

import json
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import asyncpg
import psycopg
import pytest
from opentelemetry import context, trace
from opentelemetry.trace import NonRecordingSpan, SpanContext, TraceFlags, TraceState
from psycopg.rows import dict_row
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session

import outbox_producer as outbox
from outbox_producer import Job, Schedule, Unschedule
from tests.support.doc_examples.producers import CREATED, TRACEPARENT, jobs
from tests.support.markdown import ROOT
from tests.system.producers.drivers import driver_url, exec_page

# JSON that any re-encoding would change: unsorted and repeated keys, spaces, escapes, and numbers that no float can
# represent.
PAYLOAD = '{ "b":1e400, "a" : 12345678901234567890,"a":"\\u0000 \\ud83d\\ude00 ☕", "c":[ ] }'
FULL = Job(
    "order.paid",
    PAYLOAD,
    entity_key="order-42",
    destination="billing",
    content_type="application/json; charset=utf-8",
    headers={"X-Shop": "north"},
    idempotency_key="key-1",
    run_at=datetime(2099, 1, 1, tzinfo=UTC),
    priority=2,
    max_attempts=7,
    traceparent=TRACEPARENT,
    tracestate="congo=t61",
    expires_at=datetime(2099, 1, 2, tzinfo=UTC),
    tenant="Zoë & Co",
)
BINARY = Job("order.paid", body=b"\x00\xff", content_type="application/octet-stream", destination="search")
COLUMNS = psycopg.sql.SQL(", ").join(map(psycopg.sql.Identifier, Job.__slots__))


TIMERS = (Schedule("a", FULL), Schedule("b", replace(BINARY, run_at=FULL.run_at)), Schedule("c", FULL))
UNSCHEDULES = (Unschedule("order.paid", "c"), Unschedule("order.paid", "c", tenant=FULL.tenant))


def stored(owner: str) -> list[dict[str, Any]]:
    """Returns the producer-set columns of every job, ordered by id, with the payload as text."""
    query = psycopg.sql.SQL("SELECT {}, payload::text AS payload FROM outbox.job ORDER BY id").format(COLUMNS)
    with psycopg.connect(owner, row_factory=dict_row) as connection:
        return connection.execute(query).fetchall()


def assert_stored(owner: str, ids: list[int]) -> None:
    """Checks that FULL and BINARY were inserted unchanged, with these ids."""
    full, binary = stored(owner)
    assert full == {name: getattr(FULL, name) for name in Job.__slots__}
    assert (binary["body"], binary["content_type"], binary["payload"]) == (BINARY.body, BINARY.content_type, None)
    assert (binary["priority"], binary["traceparent"]) == (1, None)
    with psycopg.connect(owner) as connection:
        assert connection.execute("SELECT array_agg(id ORDER BY id) FROM outbox.job").fetchall() == [(ids,)]


def assert_timers(owner: str, scheduled: list[Any], taken_back: list[Any]) -> None:
    """Checks the results of the TIMERS and UNSCHEDULES statements, then fires the remaining timers and checks them."""
    assert [tuple(row) for row in (*scheduled, *taken_back)] == [*[(FULL.run_at,)] * 3, (False,), (True,)]
    with psycopg.connect(owner) as connection:
        for name in "abc":
            connection.execute(
                "SELECT outbox.fire_timers(ARRAY(SELECT ctid FROM outbox.timer WHERE name = %s))", [name]
            )
        fired = connection.execute("UPDATE outbox.job SET run_at = %s RETURNING id", [FULL.run_at]).fetchall()
    assert_stored(owner, sorted(job_id for (job_id,) in fired))


@pytest.fixture
def unlocked(shop: str, shop_owner: str) -> str:
    """The DSN of `shop`, without strict mode and the check that the entity's row is locked."""
    with psycopg.connect(shop_owner, autocommit=True) as connection:
        connection.execute("ALTER TABLE outbox.job DISABLE TRIGGER assert_locked")
        connection.execute("SELECT outbox.set_strict_mode('off')")
    return shop


@pytest.fixture
async def async_connection(unlocked: str) -> AsyncIterator[Any]:
    """An asyncpg connection."""
    connection = await asyncpg.connect(driver_url(unlocked, "postgresql"))
    yield connection
    await connection.close()


@pytest.fixture
def current_span() -> Iterator[None]:
    """Makes the span in TRACEPARENT the current OpenTelemetry span."""
    _, trace_id, span_id, _ = TRACEPARENT.split("-")
    state = TraceState([("congo", "t61")])
    span = SpanContext(
        int(trace_id, 16), int(span_id, 16), is_remote=False, trace_flags=TraceFlags(1), trace_state=state
    )
    token = context.attach(trace.set_span_in_context(NonRecordingSpan(span)))
    yield
    context.detach(token)


def test_psycopg_stores_every_field(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        rows = connection.execute(*outbox.psycopg(FULL, BINARY)).fetchall()
    assert_stored(shop_owner, [row[0] for row in rows])


async def test_async_psycopg_stores_every_field(unlocked: str, shop_owner: str) -> None:
    async with await psycopg.AsyncConnection.connect(unlocked) as connection:
        cursor = await connection.execute(*outbox.psycopg(FULL, BINARY))
        rows = await cursor.fetchall()
    assert_stored(shop_owner, [row[0] for row in rows])


async def test_asyncpg_stores_every_field(async_connection: Any, shop_owner: str) -> None:
    rows = await async_connection.fetch(*outbox.asyncpg(FULL, BINARY))
    assert_stored(shop_owner, [row["id"] for row in rows])


def test_sqlalchemy_stores_every_field(unlocked: str, shop_owner: str) -> None:
    engine = create_engine(driver_url(unlocked, "postgresql+psycopg"))
    with engine.begin() as connection:
        ids = list(connection.execute(*outbox.sqlalchemy(FULL, BINARY)).scalars())
    engine.dispose()
    assert_stored(shop_owner, ids)


async def test_sqlalchemy_over_asyncpg_stores_every_field(unlocked: str, shop_owner: str) -> None:
    engine = create_async_engine(driver_url(unlocked, "postgresql+asyncpg"))
    async with engine.begin() as connection:
        ids = list((await connection.execute(*outbox.sqlalchemy(FULL, BINARY))).scalars())
    await engine.dispose()
    assert_stored(shop_owner, ids)


def test_psycopg_stores_every_field_of_single_jobs(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        rows = [connection.execute(*outbox.psycopg(job)).fetchall() for job in (FULL, BINARY)]
    assert_stored(shop_owner, [job_id for [(job_id,)] in rows])


def test_client_side_binding_stores_every_field_of_single_jobs(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked, cursor_factory=psycopg.ClientCursor) as connection:
        rows = [connection.execute(*outbox.psycopg(job)).fetchall() for job in (FULL, BINARY)]
    assert_stored(shop_owner, [job_id for [(job_id,)] in rows])


async def test_asyncpg_stores_every_field_of_single_jobs(async_connection: Any, shop_owner: str) -> None:
    assert_stored(shop_owner, [await async_connection.fetchval(*outbox.asyncpg(job)) for job in (FULL, BINARY)])


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
async def test_sqlalchemy_stores_every_field_of_single_jobs(unlocked: str, shop_owner: str, driver: str) -> None:
    engine = create_async_engine(driver_url(unlocked, f"postgresql+{driver}"))
    async with engine.begin() as connection:
        ids = [await connection.scalar(*outbox.sqlalchemy(job)) for job in (FULL, BINARY)]
    await engine.dispose()
    assert_stored(shop_owner, ids)


def test_single_job_passes_only_the_fields_that_it_sets() -> None:
    assert outbox.psycopg(Job("order.paid", "{}", priority=0))[1:] == (["order.paid", "{}", 0],)


async def test_tenant_is_stored_without_an_expiry(async_connection: Any, shop_owner: str) -> None:
    await async_connection.fetch(*outbox.asyncpg(BINARY, Job("order.paid", "{}", destination="search", tenant="acme")))
    assert [(job["tenant"], job["expires_at"]) for job in stored(shop_owner)] == [(None, None), ("acme", None)]


def test_numeric_tenant_is_rejected() -> None:
    with pytest.raises(TypeError, match=r"tenant of 'order\.paid' must be text, not int"):
        Job("order.paid", "{}", tenant=42)  # type: ignore[arg-type]


def test_rollback_by_the_caller_discards_the_job(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        connection.execute(*outbox.psycopg(FULL))
        connection.rollback()
    assert stored(shop_owner) == []


def test_thousand_jobs_keep_their_order_and_return_their_ids(unlocked: str, shop_owner: str) -> None:
    many = [Job("order.noted", str(n), entity_key="order-42") for n in range(1000)]
    with psycopg.connect(unlocked) as connection:
        ids = [row[0] for row in connection.execute(*outbox.psycopg(*many))]
    assert [job[3] for job in jobs(shop_owner) if job[0] == "billing"] == [str(n) for n in range(1000)]
    with psycopg.connect(shop_owner) as connection:
        first = connection.execute("SELECT id FROM outbox.job WHERE destination = 'billing' ORDER BY id").fetchall()
    assert [row[0] for row in first] == ids


@pytest.mark.usefixtures("current_span")
def test_current_span_is_stored_with_each_job(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        connection.execute(*outbox.psycopg(Job("order.paid", "1"), Job("order.paid", "2", traceparent="00-other")))
    found = [(job["payload"], job["traceparent"], job["tracestate"]) for job in stored(shop_owner)][::2]
    assert found == [("1", TRACEPARENT, "congo=t61"), ("2", "00-other", None)]


def test_transactions_traceparent_setting_applies_if_no_span_is_active(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        connection.execute("SELECT set_config('outbox.traceparent', %s, true)", [TRACEPARENT])
        connection.execute(*outbox.psycopg(Job("order.paid", "1", destination="billing")))
    assert [job["traceparent"] for job in stored(shop_owner)] == [TRACEPARENT]


def test_module_imports_only_the_standard_library() -> None:
    script = "import sys; before = set(sys.modules); import outbox_producer; print(*(set(sys.modules) - before))"
    done = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT / "producers/python", capture_output=True, text=True, check=True
    )
    standard = sys.stdlib_module_names | {"_missing_stdlib_info"}  # which Python's distributor generates
    assert {name.partition(".")[0] for name in done.stdout.split()} - standard == {"outbox_producer"}


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"payload": {"a": 1}}, TypeError, "must be JSON text, not dict; pass json.dumps"),
        ({}, ValueError, "'order.paid' has neither payload nor body; pass one"),
        ({"payload": "{}", "body": b""}, ValueError, "'order.paid' has both payload and body; pass one"),
        ({"payload": "{}", "run_at": datetime(2099, 1, 1)}, ValueError, "has no time zone: 2099-01-01"),  # noqa: DTZ001
    ],
)
def test_invalid_job_argument_is_rejected_with_advice(
    arguments: dict[str, Any], error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        Job("order.paid", **arguments)


def test_insert_without_jobs_is_rejected() -> None:
    with pytest.raises(ValueError, match="no job to insert"):
        outbox.psycopg()


def test_example_in_the_docstring_runs(shop: str, shop_owner: str) -> None:
    example = (outbox.__doc__ or "").partition("\n\n    ")[2]
    with psycopg.connect(shop, autocommit=True) as connection:
        exec(  # noqa: S102
            "\n".join(line.removeprefix("    ") for line in example.splitlines()),
            {"connection": connection},
        )
    assert [job[1:4] for job in jobs(shop_owner)] == [("order.paid", "orders:42", '{"order_id": 42}')] * 2


async def test_documented_python_examples_insert_jobs(shop: str, shop_owner: str, async_connection: Any) -> None:
    page, orm = exec_page("python"), exec_page("sqlalchemy")
    orm["event"].remove(Session, "after_flush", orm["announce"])
    with psycopg.connect(shop, autocommit=True) as connection:
        page["pay"](connection, 42, "19.99")
    await page["create"](async_connection, CREATED)
    engine = create_engine(driver_url(shop, "postgresql+psycopg"))
    with Session(engine) as session, session.begin():
        order = session.get_one(orm["Order"], 42)
        order.status = "shipped"
        page["ship"](session, order)
    engine.dispose()
    assert [json.loads(job[3])["order_id"] for job in jobs(shop_owner)[::2]] == [42, *CREATED, 42]


def test_psycopg_schedules_and_unschedules(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        results = [connection.execute(*outbox.psycopg(*each)).fetchall() for each in (TIMERS, UNSCHEDULES)]
    assert_timers(shop_owner, *results)


async def test_asyncpg_schedules_and_unschedules(async_connection: Any, shop_owner: str) -> None:
    assert_timers(shop_owner, *[await async_connection.fetch(*outbox.asyncpg(*each)) for each in (TIMERS, UNSCHEDULES)])


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
async def test_sqlalchemy_schedules_and_unschedules(unlocked: str, shop_owner: str, driver: str) -> None:
    engine = create_async_engine(driver_url(unlocked, f"postgresql+{driver}"))
    async with engine.begin() as connection:
        results = [list(await connection.execute(*outbox.sqlalchemy(*each))) for each in (TIMERS, UNSCHEDULES)]
    await engine.dispose()
    assert_timers(shop_owner, *results)


def test_scheduling_a_timer_again_changes_its_time_unless_keep_time_is_set(shop: str) -> None:
    first, second, third = (datetime(2099, 1, day, tzinfo=UTC) for day in (1, 2, 3))
    timers = [Schedule("a", Job("a", "{}", run_at=at), keep_time=at == third) for at in (first, second, third)]
    with psycopg.connect(shop) as connection:
        assert connection.execute(*outbox.psycopg(*timers)).fetchall() == [(first,), (second,), (second,)]


@pytest.mark.usefixtures("current_span")
def test_timer_stores_the_traceparent_of_the_current_span(shop: str, shop_owner: str) -> None:
    with psycopg.connect(shop) as connection:
        connection.execute(*outbox.psycopg(TIMERS[1]))
    with psycopg.connect(shop_owner) as connection:
        assert connection.execute("SELECT traceparent FROM outbox.timer").fetchall() == [(TRACEPARENT,)]


def test_outbox_priority_setting_of_the_transaction_applies_to_jobs_and_timers(unlocked: str, shop_owner: str) -> None:
    with psycopg.connect(unlocked) as connection:
        connection.execute("SET LOCAL outbox.priority = 3")
        connection.execute(*outbox.psycopg(BINARY, replace(BINARY, priority=1)))
        connection.execute(*outbox.psycopg(TIMERS[1]))
    assert [job["priority"] for job in stored(shop_owner)] == [3, 1]
    with psycopg.connect(shop_owner) as connection:
        assert connection.execute("SELECT priority FROM outbox.timer").fetchall() == [(3,)]


def test_invalid_timer_arguments_are_rejected_with_advice() -> None:
    with pytest.raises(ValueError, match=r"has no run_at; pass Job\(…, run_at=…\)"):
        Schedule("a", BINARY)
    with pytest.raises(TypeError, match=r"name of 'order\.paid' must be text, not int"):
        Unschedule("order.paid", 42)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match=r"\(got Job and Schedule\); make separate calls"):
        outbox.psycopg(FULL, TIMERS[0])


def test_documented_timer_examples_schedule_and_cancel_a_timer(shop: str) -> None:
    page = exec_page("python")
    with psycopg.connect(shop) as connection:
        page["remind"](connection, 42)
        assert [page["forget"](connection, 42) for _ in range(2)] == [True, False]
