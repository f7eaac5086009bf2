"""Validation of inserted jobs: the values that a producer may insert, and the constraints that reject other values."""

import json

import pytest
from psycopg import errors

from tests.integration.schema.invalid_rows import INVALID_ROWS, MIB
from tests.integration.schema.states import ILLEGAL, OTHER_TABLES
from tests.support.postgres_versions import ONLY_STANDARD_STRINGS
from tests.support.queries import Connection, column, rows, value
from tests.support.schema.rows import insert, subscribe


async def test_every_constraint_is_covered_by_an_invalid_test_row(connection: Connection) -> None:
    named = await column(
        connection,
        "SELECT conname FROM pg_constraint WHERE contype IN ('c', 'p', 'u', 'x', 'f') AND conrelid IN"
        " ('outbox.job'::regclass, 'outbox.destination'::regclass, 'outbox.attempt'::regclass)"
        r" UNION SELECT (regexp_matches(prosrc, '(?:THEN|:=) ''(job_\w+)', 'g'))[1] FROM pg_proc"
        " WHERE proname IN ('check_job', 'route')",
    )
    assert sorted(named) == sorted({*INVALID_ROWS, *(case[2] for case in ILLEGAL), *(case[2] for case in OTHER_TABLES)})


@pytest.mark.parametrize("constraint", INVALID_ROWS)
async def test_invalid_input_is_rejected_with_the_expected_constraint_name(
    producer: Connection, constraint: str
) -> None:
    violated = []
    for columns in INVALID_ROWS[constraint]:
        with pytest.raises(errors.IntegrityError) as refused:
            await insert(producer, **columns)
        violated.append(refused.value.diag.constraint_name)
    assert violated == [constraint] * len(INVALID_ROWS[constraint])


async def test_invalid_input_is_also_rejected_during_fan_out(connection: Connection, producer: Connection) -> None:
    for name in ("one", "two"):
        await subscribe(connection, name, "*")
    for columns in ({"entity_key": "x" * 10_000}, {"idempotency_key": "a.b"}, {"topic": "a b"}, {"priority": 4}):
        with pytest.raises(errors.CheckViolation):
            await insert(producer, destination=None, **columns)
    assert await rows(connection, "SELECT id FROM outbox.job") == []


@pytest.mark.parametrize("within", ["60s", pytest.param("5s", marks=pytest.mark.timed)])
async def test_very_long_topic_is_rejected_within_the_statement_timeout(
    connection: Connection, producer: Connection, within: str
) -> None:
    await subscribe(connection, "shop", "order.*")
    await producer.execute("SELECT set_config('statement_timeout', %s, false)", [within])
    with pytest.raises(errors.CheckViolation) as refused:
        await insert(producer, destination=None, topic="x" * 100_000)
    assert refused.value.diag.constraint_name == "job_topic_is_dotted_words"


async def test_null_topic_is_rejected(producer: Connection) -> None:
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
async def test_payload_text_is_stored_unchanged(connection: Connection, producer: Connection, text: str) -> None:
    job = await insert(producer, payload=text)
    assert await value(connection, "SELECT payload::text FROM outbox.job WHERE id = %s", job) == text


async def test_jsonb_expression_is_accepted_as_payload(connection: Connection, producer: Connection) -> None:
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'shop', 'x', jsonb_build_object('b', 1, 'a', 2)"
    )
    assert await value(connection, "SELECT payload::text FROM outbox.job") == '{"a": 2, "b": 1}'


async def test_text_payload_requires_a_cast_to_json(producer: Connection) -> None:
    with pytest.raises(errors.DatatypeMismatch):
        await producer.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 'x', '{}'::text)")
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 'x', '{}'::text::json)"
    )


@pytest.mark.parametrize("body", [b"", b"\x00\xff\r\n", bytes(MIB)], ids=["empty", "binary", "1 MiB"])
async def test_body_is_stored_byte_for_byte(connection: Connection, producer: Connection, body: bytes) -> None:
    await insert(producer, body=body, content_type="application/octet-stream")
    assert await value(connection, "SELECT body FROM outbox.job") == body


async def test_null_in_an_optional_column_selects_the_default(connection: Connection, producer: Connection) -> None:
    names = ("run_at", "priority", "idempotency_key", "entity_key", "headers", "max_attempts")
    await insert(producer, **dict.fromkeys((*names, "body", "content_type", "traceparent", "tracestate")), payload="{}")
    await insert(producer)
    first, second = await rows(
        connection, "SELECT run_at = created_at, scheduled_at, priority, length(idempotency_key) FROM outbox.job"
    )
    assert first == second == (True, None, 1, 36)


async def test_generated_idempotency_keys_are_unique_per_row(connection: Connection, producer: Connection) -> None:
    await producer.execute(
        "INSERT INTO outbox.job (destination, topic, idempotency_key, payload)"
        " SELECT 'shop', 'x', NULL, '{}' FROM generate_series(1, 10)"
    )
    assert await value(connection, "SELECT count(DISTINCT idempotency_key) FROM outbox.job") == 10


@pytest.mark.parametrize("when", ["2001-02-03 04:05:06+00", "-infinity"])
async def test_past_run_at_is_replaced_with_the_current_time(
    connection: Connection, producer: Connection, when: str
) -> None:
    await insert(producer, run_at=when)
    assert await rows(connection, "SELECT run_at = created_at, scheduled_at FROM outbox.job") == [(True, None)]


async def test_future_run_at_is_copied_to_scheduled_at(connection: Connection, producer: Connection) -> None:
    await insert(producer, run_at="2222-02-02 02:02:02+00")
    query = "SELECT run_at = scheduled_at, scheduled_at = '2222-02-02 02:02:02+00', status FROM outbox.job"
    assert await rows(connection, query) == [(True, True, "pending")]


async def test_malformed_traceparent_is_accepted(producer: Connection) -> None:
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
    # A claimed job must stay deliverable even if a later release adds a constraint that would reject it.
    await insert(connection, status="running", claims=1, locked_by="x", locked_until="2222-02-02", topic="not a topic")
    await connection.execute("UPDATE outbox.job SET status = 'pending', locked_by = NULL, locked_until = NULL")


async def test_invalid_job_rolls_back_the_whole_transaction(producer: Connection) -> None:
    async def two_rows() -> None:
        async with producer.transaction():
            await insert(producer)
            await insert(producer, priority=4)

    with pytest.raises(errors.CheckViolation):
        await two_rows()
    assert await rows(producer, "SELECT id FROM outbox.job") == []


async def test_validation_works_with_standard_conforming_strings_off(producer: Connection) -> None:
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
async def test_validation_error_includes_a_hint(producer: Connection, columns: dict[str, str], hint: str) -> None:
    with pytest.raises(errors.CheckViolation) as refused:
        await insert(producer, **columns)
    assert hint in (refused.value.diag.message_hint or "")
