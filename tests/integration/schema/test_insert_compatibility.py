"""Randomly generated INSERTs have the same outcome on the released schema 32 and on the latest schema."""

import random
from collections import Counter

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.errors import SchemaError
from relay.rules.matching.topics import is_event_topic
from tests.integration.schema.inserts import (
    DEFAULT,
    OWNER,
    PRODUCER,
    RELAY_COLUMNS,
    SETUP,
    Case,
    generate,
    rule_violations,
    run,
)
from tests.integration.schema.invalid_rows import INVALID_ROWS

_DRAW = random.Random(34)
CASES = [generate(_DRAW) for _ in range(300)]
# Add cases that random generation rarely produces: each constraint violated alone and together with the constraints
# that are checked next, and id conflicts.
CASES += [Case([row]) for row in rule_violations()]
CASES += [Case([{"topic": "order.paid", "payload": "{}", "entity_key": "x" * 513}])]
_TWICE = [{"id": 1000, "topic": "order.paid", "payload": "{}"}] * 2
CASES += [Case(_TWICE, role=OWNER, ending=ending, idle="1") for ending in ("", "ON CONFLICT DO NOTHING")]
RESERVED = ("23514", "job_topic_does_not_begin_with_relay", None)


def has_unreserved_relay_topic(case):
    """Whether a topic starts with `relay.` but is not an event topic. Schema 32 rejects these, and 33 accepts them."""
    topics = [row["topic"] or "" for row in case.rows]
    return any(topic.startswith("relay.") and not is_event_topic(topic) for topic in topics)


def producer_lists_internal_column(case):
    """Whether a producer lists an internal column, which schema 35 and later allow if the value is the default."""
    return case.role == PRODUCER and bool(RELAY_COLUMNS.keys() & case.rows[0].keys())


def changed_intentionally(case):
    """Whether migration 33 or 35 changed the outcome of this case.

    Migration 34 only changes how a failed routing is handled later, and migrations 36 to 39 do not affect INSERT.
    """
    return has_unreserved_relay_topic(case) or producer_lists_internal_column(case)


@pytest.fixture(scope="module")
async def schemas(postgres, template):
    """Connections to schemas 32, 39 and the latest. Schema 39 is the baseline for intentionally changed cases."""
    dsns = {32: postgres.create_database("same_32")}
    await migrate(dsns[32], load_migrations()[:32])
    dsns[39] = postgres.create_database("same_39", template="same_32")
    await migrate(dsns[39], load_migrations()[:39])
    dsns["newest"] = postgres.create_database("same_newest", template=template)
    connections = {name: psycopg.connect(dsn, autocommit=True) for name, dsn in dsns.items()}
    for connection in connections.values():
        connection.execute(SETUP)
    yield connections
    for connection in connections.values():
        connection.close()


@pytest.fixture(scope="module")
def expected(schemas):
    return [run(schemas[39 if changed_intentionally(case) else 32], case) for case in CASES]


def test_every_generated_insert_has_the_same_outcome_on_the_old_and_latest_schema(schemas, expected):
    for case, outcome in zip(CASES, expected, strict=True):
        assert run(schemas["newest"], case) == outcome, f"{case!r:.2000}"


def test_generated_inserts_cover_every_constraint_and_every_success_path(expected):
    errors = {outcome.error for outcome in expected if outcome.error}
    # Schemas 32 and 39 have no tenant column, so they cannot report its constraint.
    assert {name for _, name, _ in errors} >= {*INVALID_ROWS, RESERVED[1]} - {"job_tenant_is_1_to_255_bytes"}
    assert {state for state, _, _ in errors} >= {"23502", "23505", "23514", "42501"}
    seen = Counter()
    for case, outcome in zip(CASES, expected, strict=True):
        seen["changed on purpose"] += changed_intentionally(case)
        if not outcome.error:
            seen[case.form] += 1
            seen["copies"] += len(outcome.stored) > len(case.rows)
            seen["conflict"] += outcome.count < len(case.rows)
            seen["unrouted"] += any(row["status"] == "unrouted" for row in outcome.stored)
            seen["routing fault"] += case.routing_fails
            seen["due"] += any(outcome.notified)
            seen["due soon"] += "" in outcome.notified
    assert min(seen.values()) > 0, seen
    assert seen["changed on purpose"] < len(CASES) / 5


@pytest.mark.parametrize(
    ("row", "error"),
    [
        ({"topic": "relay.switched", "payload": "{}"}, RESERVED),
        ({"topic": "order.paid", "payload": "{}", "status": DEFAULT}, ("42501", None, None)),
    ],
    ids=["a freed topic", "DEFAULT in a column of the relay"],
)
def test_intentionally_changed_inserts_fail_on_schema_32_and_succeed_on_the_latest(schemas, row, error):
    case = Case([row])
    assert changed_intentionally(case)
    assert run(schemas[32], case).error == error
    assert run(schemas["newest"], case).count == 1


@pytest.mark.parametrize(
    ("function", "right", "wrong"),
    [
        ("route", "least(broken", "greatest(broken"),
        ("route", "NEW.entity_key) > 512", "NEW.entity_key) > 511"),
        ("route", "NEW.entity_key) <= 512", "NEW.entity_key) <= 513"),
        ("route", "NEW.scheduled_at := NEW.run_at", "NULL"),
        ("route", "ELSE '' END", "ELSE NEW.destination END"),
        ("route", "NOT pg_has_role(current_setting('outbox.inserter')", "NOT pg_has_role(current_user"),
        ("subscribers", "ORDER BY 1", "ORDER BY 1 DESC"),
        ("route", "OR NEW.priority <> 1", ""),
    ],
)
def test_generated_inserts_detect_mutations_of_the_routing_functions(schemas, expected, function, right, wrong):
    newest = schemas["newest"]
    [(definition,)] = newest.execute("SELECT pg_get_functiondef(%s::regproc)", [f"outbox.{function}"])
    assert definition.count(right) == 1
    newest.execute(definition.replace(right, wrong).encode())
    try:
        assert any(run(newest, case) != outcome for case, outcome in zip(CASES, expected, strict=True))
    finally:
        newest.execute(definition.encode())


async def test_migrate_fails_if_producers_cannot_execute_set_config(schemas):
    dsn = schemas[39].info.dsn
    schemas[39].execute("REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC")
    try:
        with pytest.raises(SchemaError, match=r"GRANT EXECUTE ON FUNCTION pg_catalog\.set_config TO outbox_producer"):
            await migrate(dsn)
    finally:
        schemas[39].execute("GRANT EXECUTE ON FUNCTION set_config TO PUBLIC")
    assert run(schemas[39], Case([{"topic": "order.paid", "payload": "{}"}])).count == 1
