"""`TableCopy`, the receiver's mirror of captured tables, detects lost, repeated and reordered events."""

import pytest

from tests.stress.capture.table_copy import OMITTED, TableCopy

NAME = "orders id=1"


def event(op, state, **more):
    return {"op": op, "table": "orders", "key": {"id": 1}, "row": {"id": 1, "state": state}, **more}


CREATED, DELETED = event("created", 0), event("deleted", 2)
FIRST, SECOND = event("updated", 1, old={"state": 0}), event("updated", 2, old={"state": 1})


def after(*events, existing=()):
    copy = TableCopy(existing)
    for number, each in enumerate(events):
        copy.apply(str(number), each)
    return copy


def test_applying_all_events_in_order_reproduces_the_table():
    copy = after(CREATED, FIRST, event("snapshot", 1), SECOND, DELETED, CREATED)
    assert (copy.gaps, copy.differences({NAME: CREATED["row"]})) == ([], [])


@pytest.mark.parametrize(
    ("events", "table"),
    [((), {NAME: CREATED["row"]}), ((CREATED,), {}), ((CREATED,), {NAME: FIRST["row"]}), ((CREATED,), {NAME: OMITTED})],
)
def test_missing_extra_and_stale_rows_are_reported_as_differences(events, table):
    assert len(after(*events).differences(table)) == 1


@pytest.mark.parametrize(
    "events",
    [
        (CREATED, SECOND),
        (FIRST, SECOND),
        (CREATED, CREATED),
        (CREATED, FIRST, DELETED),
        (CREATED, FIRST, event("snapshot", 0)),
        (CREATED, FIRST, SECOND, DELETED, event("snapshot", 2)),
    ],
)
def test_event_inconsistent_with_the_copy_is_reported_as_a_gap(events):
    assert len(after(*events).gaps) == 1


def test_preexisting_row_may_start_with_any_event_except_created():
    assert after(FIRST, SECOND, existing={NAME}).gaps == []
    assert len(after(CREATED, existing={NAME}).gaps) == 1


def test_event_with_a_repeated_idempotency_key_is_ignored():
    copy = after(CREATED, FIRST)
    copy.apply("0", CREATED)
    assert (copy.gaps, copy.rows) == ([], {NAME: FIRST["row"]})
