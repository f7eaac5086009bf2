"""What a producer may insert, and the name of the constraint that refuses anything else."""

import json

import pytest
from psycopg import errors

from tests.integration.schema.invalid_rows import INVALID_ROWS, MIB
from tests.integration.schema.states import ILLEGAL, OTHER_TABLES
from tests.support.postgres_versions import ONLY_STANDARD_STRINGS
from tests.support.queries import Connection, column, rows, value
from tests.support.schema.rows import insert, subscribe


async def test_every_constraint_has_a_test_row(connection: Connection) -> None:
    named = await column(
        connection,
        "SELECT conname FROM pg_constraint WHERE contype IN ('c', 'p', 'u', 'x', 'f') AND conrelid IN"
        " ('outbox.job'::regclass, 'outbox.destination'::regclass, 'outbox.attempt'::regclass)"
        r" UNION SELECT (regexp_matches(prosrc, '(?:THEN|:=) ''(job_\w+)', 'g'))[1] FROM pg_proc"
        " WHERE proname IN ('check_job', 'route')",
    )
    assert sorted(named) == sorted({*INVALID_ROWS, *(case[2] for case in ILLEGAL), *(case[2] for case in OTHER_TABLES)})


@pytest.mark.parametrize("constraint", INVALID_ROWS)
async def test_invalid_input_is_refused_by_a_constraint_that_says_why(producer: Connection, constraint: str) -> None:
    refusals = []
    for columns in INVALID_ROWS[constraint]:
        with pytest.raises(errors.IntegrityError) as refused:
            await insert(producer, **columns)
        refusals.append(refused.value.diag.constraint_name)
    assert refusals == [constraint] * len(INVALID_ROWS[constraint])


async def test_the_same_constraint_refuses_invalid_input_in_fan_out(
    connection: Connection, producer: Connection
) -> None:
    for name in ("one", "two"):
        await subscribe(connection, name, "*")
    for columns in ({"entity_key": "x" * 10_000}, {"idempotency_key": "a.b"}, {"topic": "a b"}, {"priority": 4}):
        with pytest.raises(errors.CheckViolation):
            await insert(producer, destination=None, **columns)
    assert await rows(connection, "SELECT id FROM outbox.job") == []


@pytest.mark.parametrize("within", ["60s", pytest.param("5s", marks=pytest.mark.timed)])
async def test_a_very_long_topic_is_refused_quickly(connection: Connection, producer: Connection, within: str) -> None:
    await subscribe(connection, "shop", "order.*")
    await producer.execute("SELECT set_config('statement_timeout', %s, false)", [within])
    with pytest.raises(errors.CheckViolation) as refused:
        await insert(producer, destination=None, topic="x" * 100_000)
    assert refused.value.diag.constraint_name == "job_topic_is_dotted_words"


async def test_a_row_needs_a_topic(producer: Connection) -> None:
    with pytest.raises(errors.NotNullViolation) as refused:
        await insert(producer, topic=None)
    assert refused.value.diag.column_name == "topic"


@pytest.mark.parametrize(
    "text",
    [
        r'{"name": "a\u0000b"}',
        '{"name": "👩🏽‍🚀"}',
        '{"n": 1e400}',
        '{"n": 12345678901234567890}',
        '{"a": 1, "b": 2, "a": 3}',
        '   {"b" :1,\n"a": 1.10 }\t',
        '""',
        "null",
        json.dumps("x" * (MIB - 2)),
    ],
    ids=["nul", "emoji", "huge", "20 digits", "same key twice", "spaces", "empty text", "null", "1 MiB"],
)
async def test_a_payload_is_kept_as_written(connection: Connection, producer: Connection, text: str) -> None:
    job = await insert(producer, payload=text)
    assert await value(connection, "SELECT payload::text FROM outbox.job WHERE id = %s", job) == text


async def test_a_jsonb_expression_is_accepted_as_payload(connection: Connection, producer: Connection) -> None:
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'shop', 'x', jsonb_build_object('b', 1, 'a', 2)"
    )
    assert await value(connection, "SELECT payload::text FROM outbox.job") == '{"a": 2, "b": 1}'


async def test_a_parameter_typed_as_text_needs_a_cast(producer: Connection) -> None:
    with pytest.raises(errors.DatatypeMismatch):
        await producer.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 'x', '{}'::text)")
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 'x', '{}'::text::json)"
    )


@pytest.mark.parametrize("body", [b"", b"\x00\xff\r\n", bytes(MIB)], ids=["empty", "binary", "1 MiB"])
async def test_a_body_is_kept_byte_for_byte(connection: Connection, producer: Connection, body: bytes) -> None:
    await insert(producer, body=body, content_type="application/octet-stream")
    assert await value(connection, "SELECT body FROM outbox.job") == body


async def test_null_means_the_default(connection: Connection, producer: Connection) -> None:
    names = ("run_at", "priority", "idempotency_key", "entity_key", "headers", "max_attempts")
    await insert(producer, **dict.fromkeys((*names, "body", "content_type", "traceparent", "tracestate")), payload="{}")
    await insert(producer)
    first, second = await rows(
        connection, "SELECT run_at = created_at, scheduled_at, priority, length(idempotency_key) FROM outbox.job"
    )
    assert first == second == (True, None, 1, 36)


async def test_a_generated_idempotency_key_differs_from_row_to_row(
    connection: Connection, producer: Connection
) -> None:
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, idempotency_key, payload)"
        " SELECT 'shop', 'x', NULL, '{}' FROM generate_series(1, 10)"
    )
    assert await value(connection, "SELECT count(DISTINCT idempotency_key) FROM outbox.job") == 10


@pytest.mark.parametrize("when", ["2001-02-03 04:05:06+00", "-infinity"])
async def test_a_run_at_in_the_past_means_now(connection: Connection, producer: Connection, when: str) -> None:
    await insert(producer, run_at=when)
    assert await rows(connection, "SELECT run_at = created_at, scheduled_at FROM outbox.job") == [(True, None)]


async def test_a_run_at_in_the_future_is_kept_in_scheduled_at(connection: Connection, producer: Connection) -> None:
    await insert(producer, run_at="2222-02-02 02:02:02+00")
    query = "SELECT run_at = scheduled_at, scheduled_at = '2222-02-02 02:02:02+00', status FROM outbox.job"
    assert await rows(connection, query) == [(True, True, "pending")]


async def test_a_malformed_traceparent_is_accepted(producer: Connection) -> None:
    await insert(producer, traceparent="nonsense", tracestate="=")


@pytest.mark.parametrize(
    "columns",
    [
        {"topic": "x" * 255},
        {"topic": "shop/Order_1:paid-2.v3"},
        {"destination": "x" * 63},
        {"entity_key": "é" * 256},
        {"entity_key": " \n'\""},
        {"idempotency_key": "x" * 255},
        {"idempotency_key": "order/42:paid+{}~"},
        {"priority": 0},
        {"priority": 3},
        {"max_attempts": 1000},
        {"headers": "{}"},
        {"headers": json.dumps({"X-A": "", "x-b": "a \t b", "x" * 128: "!~"})},
        {"headers": json.dumps({"X-Hosting": "x", "My-Webhook-Id": "x", "Authorization": "Bearer x"})},
    ],
)
async def test_values_at_their_limits_are_accepted(producer: Connection, columns: dict[str, object]) -> None:
    await insert(producer, **columns)


async def test_input_constraints_do_not_apply_to_claimed_jobs(connection: Connection) -> None:
    # A job stays deliverable even if a later version's constraint would refuse it.
    await insert(connection, status="running", claims=1, locked_by="x", locked_until="2222-02-02", topic="not a topic")
    await connection.execute("UPDATE outbox.job SET status = 'pending', locked_by = NULL, locked_until = NULL")


async def test_a_refused_row_fails_its_transaction(producer: Connection) -> None:
    async def two_rows() -> None:
        async with producer.transaction():
            await insert(producer)
            await insert(producer, priority=4)

    with pytest.raises(errors.CheckViolation):
        await two_rows()
    assert await rows(producer, "SELECT id FROM outbox.job") == []


async def test_the_rules_hold_without_standard_conforming_strings(producer: Connection) -> None:
    if producer.info.server_version >= ONLY_STANDARD_STRINGS:
        pytest.skip("this PostgreSQL has only standard strings")
    await producer.execute("SET standard_conforming_strings = off")
    await insert(producer, idempotency_key="a]t", headers='{"X-A": "a\\tb"}')
    with pytest.raises(errors.CheckViolation):
        await insert(producer, idempotency_key="a\\b")


@pytest.mark.parametrize(
    ("columns", "hint"),
    [
        ({"topic": "order paid"}, "A-Z a-z 0-9 _ . : / -"),
        ({"destination": "Billing"}, "a-z 0-9 _ -"),
        ({"idempotency_key": "a,b"}, "no space, dot, comma"),
        ({"entity_key": ""}, "docs/produce/README.md"),
    ],
)
async def test_a_refusal_has_a_hint(producer: Connection, columns: dict[str, str], hint: str) -> None:
    with pytest.raises(errors.CheckViolation) as refused:
        await insert(producer, **columns)
    assert hint in (refused.value.diag.message_hint or "")
