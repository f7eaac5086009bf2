"""What a deployment may do with a declared capture, given the table and its capture record."""

from dataclasses import replace

import pytest

from relay.captures.planning import plan
from relay.captures.steps import CaptureFacts, CaptureRequest, Step, TableFacts
from relay.model.captures import CaptureRecord, DeclaredCapture
from relay.text.table_names import TableName

ORDERS, OLD = TableName("app", "orders"), TableName("app", "old")
DECLARED = DeclaredCapture(ORDERS, "orders", ("id", "status"))
TABLE = TableFacts(1, columns=["id", "status", "email", "org"], key=["id"], has_triggers=True)
RECORD = CaptureRecord(
    "app.orders", "orders", ["id"], ["id", "status"], None, None, "change", None, "app", "orders", "active", [], None
)
ON_OLD = {"table": "app.old", "table_name": "old"}
BARE = {"has_triggers": False}
WITH_EMAIL = {"columns": ("id", "status", "email")}


def planned(declared=None, record=None, table=None, **options) -> list[Step]:
    records = [] if record is None else [replace(RECORD, **record)]
    request = CaptureRequest([replace(DECLARED, **declared or {})], **options)
    return plan(request, CaptureFacts(records, {ORDERS: replace(TABLE, **table or {})}))


def result(*steps: Step) -> str:
    return " ".join(step.obstacle.kind if step.obstacle else step.action for step in steps)


# (changes to the declaration, to the record and to the table; the results for a sync and for a starting replica)
CASES = {
    "new": ({}, None, BARE, "create", "create"),
    "identical": ({}, {}, {}, "keep", "keep"),
    "columns in another order": ({"columns": ("status", "id")}, {}, {}, "keep", "keep"),
    "identical but a column is gone": ({}, {}, {"columns": ["id"]}, "missing_column", "missing_column"),
    "identical but no tenant column": ({"tenant": "team"}, {"tenant": "team"}, {}, "missing_column", "missing_column"),
    "another tenant after a rename": ({"tenant": "org"}, {"tenant": "team"}, {}, "needs_option", "needs_sync"),
    "no table": ({}, {"state": "gone"}, {"id": None}, "missing_table", "missing_table"),
    "lost": ({}, {"state": "lost"}, BARE, "restore", "restore"),
    "lost and different": (WITH_EMAIL, {"state": "lost"}, BARE, "change", "restore needs_sync"),
    "lost, with a removed column":
        (WITH_EMAIL, {"state": "lost", "removed_columns": ["email"]}, BARE,
         "restore needs_option", "restore needs_sync"),
    "lost with another topic": ({}, {"state": "lost", "topic": "sales"}, BARE, "needs_option", "needs_sync"),
    "lost together with a column":
        ({"columns": ("id",)}, {"state": "lost"}, BARE | {"columns": ["id"]}, "change", "needs_sync"),
    "disabled and different": (WITH_EMAIL, {"state": "disabled"}, {}, "change", "needs_sync"),
    "one trigger dropped": ({}, {"state": "disabled"}, BARE, "restore", "restore"),
    "disabled": ({}, {"state": "disabled"}, {}, "restore", "needs_sync"),
    "swapped": ({}, ON_OLD | {"state": "replaced"}, BARE | {"replaces": "app.old"}, "restore", "needs_sync"),
    "new primary key": ({}, {}, {"key": ["id", "org"]}, "change", "needs_sync"),
    "renamed": ({}, {}, {"is_renamed": True}, "change", "needs_sync"),
    "removed on purpose": ({}, {"state": "removed"}, BARE, "create", "needs_sync"),
    "new column": (WITH_EMAIL, {}, {}, "change", "needs_sync"),
    "fewer columns": ({"columns": ("id",)}, {}, {}, "change", "needs_sync"),
    "removed column": (WITH_EMAIL, {"removed_columns": ["email"]}, {}, "needs_option", "needs_sync"),
    "removed column of a removed capture":
        (WITH_EMAIL, {"removed_columns": ["email"], "state": "removed"}, BARE, "needs_option", "needs_sync"),
    "columns that the shape key removed":
        ({}, {"shape": "key", "removed_columns": ["status"]}, {}, "needs_option", "needs_sync"),
    "all after a list": ({"columns": None}, {}, {}, "rejected", "needs_sync"),
    "all after a list that is lost":
        ({"columns": None}, {"state": "lost"}, BARE, "restore rejected", "restore needs_sync"),
    "all after the shape key": ({"columns": None}, {"columns": None, "shape": "key"}, {}, "rejected", "needs_sync"),
    "rollback to all": ({"columns": None}, {"removed_columns": ["email"]}, {}, "needs_option", "needs_sync"),
    "no tenant": ({}, {"tenant": "org"}, {}, "rejected", "needs_sync"),
    "first tenant": ({"tenant": "org"}, {}, {}, "change", "needs_sync"),
    "another tenant": ({"tenant": "org"}, {"tenant": "id"}, {}, "needs_option", "needs_sync"),
    "table has another topic": ({}, {"topic": "sales"}, {}, "needs_option", "needs_sync"),
    "topic has another table": ({}, ON_OLD, BARE, "needs_option", "needs_option"),
    "unknown column": ({"changed": ("Status",)}, None, BARE, "missing_column", "missing_column"),
    "no primary key": ({}, None, BARE | {"key": None}, "missing_key", "missing_key"),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_a_sync_and_a_starting_replica_plan_only_what_they_may_do(case):
    declared, record, table, by_sync, by_replica = CASES[case]
    results = [result(*planned(declared, record, table, adds_only=adds_only)) for adds_only in (False, True)]
    assert results == [by_sync, by_replica]


def test_every_returning_column_needs_its_own_confirmation():
    declared, record = {"columns": ("id", "email", "org")}, {"removed_columns": ["email", "org"]}
    [partly] = planned(declared, record, restore_columns=[("orders", "email"), ("other", "org")])
    assert "`relay sync --restore-column orders:org`" in partly.obstacle.advice
    [fully] = planned(declared, record, restore_columns=[("orders", "email"), ("orders", "org")])
    assert result(fully) == "change"


def test_renaming_a_topic_keeps_the_triggers_in_place():
    [step] = planned(record={"topic": "sales"}, drop=["sales"])
    assert (result(step), step.locks, step.differences) == ("change", {ORDERS: False}, ["topic from sales to orders"])


@pytest.mark.parametrize(("drop", "actions"), [([], ["create"]), (["sales"], ["remove", "create"])])
def test_an_undeclared_capture_is_removed_only_on_request(drop, actions):
    assert [step.action for step in planned(record=ON_OLD | {"topic": "sales"}, drop=drop)] == actions
