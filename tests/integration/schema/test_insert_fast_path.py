"""The insert trigger's fast path for typical rows has the same results as the full validation."""

import re

import psycopg
import pytest

from tests.integration.schema.inserts import RELAY_COLUMNS, SETUP, Case, run
from tests.integration.schema.invalid_rows import INVALID_ROWS

USUAL = {"topic": "order.paid", "payload": "{}"}
TEXTS = {"topic": 255, "idempotency_key": 255, "destination": 63, "entity_key": 512, "tenant": 255}
CHARACTERS = [*map(chr, range(1, 128)), "é", "\N{KELVIN SIGN}"]

# Each change makes a typical row unusual in one way.
CHANGES = [{name: value} for name, values in RELAY_COLUMNS.items() for value in values]
CHANGES += [{name: None} for name in (*TEXTS, "payload", "priority", "run_at")]
CHANGES += [{name: "a" * length} for name, most in TEXTS.items() for length in (0, most, most + 1)]
CHANGES += [{"run_at": "2002-02-02"}, {"run_at": "2222-02-02"}, {"topic": "relay.job.dead"}, {"body": b"a"}]
CHANGES += [rows[0] for rows in INVALID_ROWS.values()]
CASES = [Case([USUAL | change]) for change in CHANGES]
CASES += [Case([USUAL], settings=("SET LOCAL outbox.traceparent = '00-c-d-01'",))]
NULLS = dict.fromkeys(("priority", "run_at", "idempotency_key"))
CASES += [Case([USUAL | NULLS | change]) for change in CHANGES if change.keys() & {*NULLS, "created_at"}]
CASES += [Case([USUAL | NULLS], settings=(f"SET LOCAL outbox.priority = '{text}'",)) for text in ("3", "4", "")]

# Creates a function that tries each string in the given column and returns the strings that were accepted.
ACCEPTED = b"""
CREATE FUNCTION pg_temp.accepted(name text, texts text[]) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    each text;
BEGIN
    FOREACH each IN ARRAY texts LOOP
        BEGIN
            INSERT INTO outbox.job (topic, idempotency_key, destination, payload)
            VALUES (CASE name WHEN 'topic' THEN each ELSE 'a' END,
                    CASE name WHEN 'idempotency_key' THEN each ELSE 'a' END,
                    CASE name WHEN 'destination' THEN each ELSE 'a' END, '{}');
            RETURN NEXT each;
        EXCEPTION WHEN check_violation THEN
            NULL;
        END;
    END LOOP;
END $$
"""


@pytest.fixture(scope="module")
def schemas(postgres, template):
    """Connections to the unmodified schema and to a copy whose insert trigger has the fast path disabled."""
    dsns = [postgres.create_database(name, template=template) for name in ("usual_short", "usual_full")]
    with psycopg.connect(dsns[0], autocommit=True) as short, psycopg.connect(dsns[1], autocommit=True) as full:
        [(definition,)] = full.execute("SELECT pg_get_functiondef('outbox.route'::regproc)")
        without, replaced = re.subn(r"size := CASE WHEN", "size := CASE WHEN false AND", definition)
        assert replaced == 1
        full.execute(without.encode())
        for connection in (short, full):
            connection.execute(SETUP)
            connection.execute(ACCEPTED)
        yield short, full


def test_fast_path_and_full_validation_agree_on_rows_with_one_unusual_value(schemas):
    short, full = schemas
    for case in CASES:
        assert run(short, case) == run(full, case), f"{case!r:.500}"


@pytest.mark.parametrize("column", ["topic", "idempotency_key", "destination"])
def test_fast_path_and_full_validation_accept_the_same_characters_in_each_position(schemas, column):
    texts = [form.format(each) for form in ("{}a", "a{}a", "a{}") for each in CHARACTERS]
    short, full = (each.execute("SELECT pg_temp.accepted(%s, %s)", [column, texts]).fetchall() for each in schemas)
    assert short == full
    assert 0 < len(full) < len(texts)
