"""The receiver's copy of captured tables shows an event that is lost, repeated or out of order."""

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


def test_all_events_in_order_give_the_table():
    copy = after(CREATED, FIRST, event("snapshot", 1), SECOND, DELETED, CREATED)
    assert (copy.gaps, copy.differences({NAME: CREATED["row"]})) == ([], [])


@pytest.mark.parametrize(
    ("events", "table"),
    [((), {NAME: CREATED["row"]}), ((CREATED,), {}), ((CREATED,), {NAME: FIRST["row"]}), ((CREATED,), {NAME: OMITTED})],
)
def test_a_missing_a_surplus_and_a_stale_row_are_differences(events, table):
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
def test_an_event_that_does_not_follow_from_the_copy_is_a_gap(events):
    assert len(after(*events).gaps) == 1


def test_a_row_from_before_the_capture_begins_with_any_event_but_its_creation():
    assert after(FIRST, SECOND, existing={NAME}).gaps == []
    assert len(after(CREATED, existing={NAME}).gaps) == 1


def test_a_repeated_idempotency_key_changes_nothing():
    copy = after(CREATED, FIRST)
    copy.apply("0", CREATED)
    assert (copy.gaps, copy.rows) == ([], {NAME: FIRST["row"]})
