"""Generated INSERTs have the same outcome on the released schema 32 and on the newest one."""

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
# Chance seldom draws these: each rule broken alone, and together with those that rank next; and conflicts.
CASES += [Case([row]) for row in rule_violations()]
CASES += [Case([{"topic": "order.paid", "payload": "{}", "entity_key": "x" * 513}])]
_TWICE = [{"id": 1000, "topic": "order.paid", "payload": "{}"}] * 2
CASES += [Case(_TWICE, role=OWNER, ending=ending, idle="1") for ending in ("", "ON CONFLICT DO NOTHING")]
RESERVED = ("23514", "job_topic_does_not_begin_with_relay", None)


def has_a_freed_topic(case):
    """Since migration 33, only the topics of events are reserved and kept from `*`, not all that begin with relay."""
    topics = [row["topic"] or "" for row in case.rows]
    return any(topic.startswith("relay.") and not is_event_topic(topic) for topic in topics)


def names_a_column_of_the_relay(case):
    """Since migration 35, a producer may name such a column, and a trigger refuses all values but the default."""
    return case.role == PRODUCER and bool(RELAY_COLUMNS.keys() & case.rows[0].keys())


def changed_on_purpose(case):
    """Migration 34 adds only what becomes of a failed routing later. Migrations 36 to 39 do not touch the INSERT."""
    return has_a_freed_topic(case) or names_a_column_of_the_relay(case)


@pytest.fixture(scope="module")
async def schemas(postgres, template):
    """A connection for each schema. The cases that changed on purpose are compared with schema 39."""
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
    return [run(schemas[39 if changed_on_purpose(case) else 32], case) for case in CASES]


def test_every_case_has_the_same_outcome(schemas, expected):
    for case, outcome in zip(CASES, expected, strict=True):
        assert run(schemas["newest"], case) == outcome, f"{case!r:.2000}"


def test_the_cases_reach_every_rule_and_every_way_to_be_accepted(expected):
    errors = {outcome.error for outcome in expected if outcome.error}
    # The earlier schemas have no tenants.
    assert {name for _, name, _ in errors} >= {*INVALID_ROWS, RESERVED[1]} - {"job_tenant_is_1_to_255_bytes"}
    assert {state for state, _, _ in errors} >= {"23502", "23505", "23514", "42501"}
    seen = Counter()
    for case, outcome in zip(CASES, expected, strict=True):
        seen["changed on purpose"] += changed_on_purpose(case)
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
def test_what_changed_on_purpose_was_refused_and_is_accepted(schemas, row, error):
    case = Case([row])
    assert changed_on_purpose(case)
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
def test_a_planted_fault_is_found(schemas, expected, function, right, wrong):
    newest = schemas["newest"]
    [(definition,)] = newest.execute("SELECT pg_get_functiondef(%s::regproc)", [f"outbox.{function}"])
    assert definition.count(right) == 1
    newest.execute(definition.replace(right, wrong).encode())
    try:
        assert any(run(newest, case) != outcome for case, outcome in zip(CASES, expected, strict=True))
    finally:
        newest.execute(definition.encode())


async def test_the_migration_stops_if_producers_may_not_call_set_config(schemas):
    dsn = schemas[39].info.dsn
    schemas[39].execute("REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC")
    try:
        with pytest.raises(SchemaError, match=r"GRANT EXECUTE ON FUNCTION pg_catalog\.set_config TO outbox_producer"):
            await migrate(dsn)
    finally:
        schemas[39].execute("GRANT EXECUTE ON FUNCTION set_config TO PUBLIC")
    assert run(schemas[39], Case([{"topic": "order.paid", "payload": "{}"}])).count == 1
