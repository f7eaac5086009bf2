"""`relay check` reports destination settings that do not fit the payloads of a captured table."""

from dataclasses import replace

import pytest
import yaml

from relay.config.destinations import DestinationSettings
from relay.config.resolve import resolve_requests
from relay.model.captures import CaptureDefinition, DeclaredCapture
from relay.model.destination import Destination
from relay.operator.captures.payload_check import check_payloads
from relay.operator.captures.payload_check.payloads import CapturedTable, Column, declared_table
from relay.text.table_names import TableName
from tests.support.markdown import snippet


def columns(**kinds):
    return {name: Column(kind) for name, kind in kinds.items()}


COLUMNS = columns(public="boolean", title="string", code="string", gone_at="timestamp", tags="array", extra=None)
COLUMNS = {"id": Column("number", is_nullable=False), **COLUMNS}
COLUMNS |= {"state": Column("string", labels=["draft", "live"]), "listed": Column("boolean", sources=["state"])}
CAPTURE = CaptureDefinition("pages", "pages", ["id"], None, None, None, "row", None)
USERS = CapturedTable(replace(CAPTURE, table="users", topic="users"), columns(id="number", email="string"))

PUBLIC, QUOTED = ({"path": "$.public", "eq": value} for value in (True, "true"))
ROW_PUBLIC, TOTAL = {"path": "$.row.public", "eq": True}, {"path": "$.total", "gt": 100}
NO_GONE_AT = {"path": "$.gone_at", "exists": False}
OLD_TITLE = {"body": {"was": "{$.old.title}"}}
DELETE, PUT = ({"method": method, "path": "/{entity_id}"} for method in ("DELETE", "PUT"))
CHANGE, SUPABASE = {"shape": "change"}, {"shape": "supabase"}
MIXED = ["pages.*", "order.paid"]


def check(settings, tables):
    parsed = DestinationSettings.model_validate({"url": "https://search.example/", "topics": ["pages.*"], **settings})
    requests = resolve_requests(parsed)
    destination = Destination("search", "", tuple(parsed.topics), filter=parsed.filter, requests=requests)
    return [f"{each.level}: {each.sentence}" for each in check_payloads([destination], tables)]


def problems(settings, options):
    """Checks a destination against `pages`, which is captured with `options`, and `users`."""
    users = replace(USERS, capture=replace(USERS.capture, shape=options.get("shape", "row")))
    pages = CapturedTable(replace(CAPTURE, **options), COLUMNS)
    return check(settings, [replace(each, payload_name=TableName("public", each.name)) for each in (pages, users)])


def declared_problems(settings, options):
    """Checks a destination against a declared capture of `pages`, as if there were no database."""
    options = {"topic": "pages", "shape": "row", "columns": None} | options
    options.pop("key", None)
    return check(settings, [declared_table(DeclaredCapture(TableName("public", "pages"), **options))])


def mirror(write=PUT, delete=DELETE, **settings):
    return {"requests": {"pages.*": write, "pages.deleted": delete}, **settings}


def when(condition, **settings):
    return mirror({**PUT, "when": condition, "otherwise": DELETE}, **settings)


def only(event, entry, **settings):
    return {"topics": [f"pages.{event}"], "requests": {"*": entry}, **settings}


def indexed(primary_key, body="{$}"):
    return {"query": {"primaryKey": primary_key}, "body": [body]}


def notice(path):
    return {"path": path, "body": {"page": "{$.key.id}"}}


IS_USERS = {"path": "$.table", "eq": "users"}

FAULTS = {
    "filter without row": ({"filter": PUBLIC}, CHANGE, "every job of pages is discarded: use $.row.public"),
    "filter with other topics": ({"filter": PUBLIC, "topics": MIXED}, CHANGE, "is discarded: use $.row.public"),
    "filter for one of two tables": (
        {"filter": PUBLIC, "topics": ["pages.*", "users.*"]}, {}, 'users is discarded: correct the path (the columns'),
    "filter of wrong type": ({"filter": QUOTED}, {}, "true or false, without quotes"),
    "filter on unknown op": ({"filter": {"path": "$.op", "eq": "update"}}, CHANGE, "created, snapshot, updated"),
    "filter with exists": ({"filter": NO_GONE_AT}, {}, "discarded: replace `exists: false` with `eq: null`"),
    "unknown column": (when({"path": "$.nope", "eq": 1}), {}, 'dead letters: correct the path (the columns are "id",'),
    "column not sent": (when(PUBLIC), {"columns": ["id"]}, "add \"public\" to the capture's `columns`"),
    "only the key is sent": (when(PUBLIC), {"shape": "key"}, 'capture the table with shape "row"'),
    "when without row": (when(PUBLIC), CHANGE, "use $.row.public"),
    "when without record": (when(PUBLIC), SUPABASE, "use $.record.public"),
    "when with row": (when(ROW_PUBLIC), {}, "use $.public"),
    "when on old": (when({"path": "$.old.public", "eq": True}), CHANGE, "pages.created, some pages.updated events"),
    "misspelled field": (only("created", {"body": ["{$.row.titel}"]}), CHANGE, "did you mean $.row.title"),
    "key outside columns": (only("created", {"body": "{$.row.id}"}), {**CHANGE, "columns": ["title"]}, "use $.key.id"),
    "old in inserts": (only("created", OLD_TITLE), CHANGE, "give it a default, as in {$.old.title|null}"),
    "old in shape row": (only("updated", OLD_TITLE), {}, 'capture the table with shape "change"'),
    "record in deletes": (only("deleted", {"body": "{$.record.id}"}), SUPABASE, "which reads $.old_record.id"),
    "empty payload": (only("deleted", {"body": "{$.id|0}"}), {}, "pages.deleted has an empty payload"),
    "no tenant": (only("created", {"path": "/{tenant}"}), {}, "has no tenant column"),
    "when on an empty payload": (
        {"requests": {"pages.*": {**PUT, "when": PUBLIC, "otherwise": DELETE}}}, {}, "every delete becomes a dead"),
    "branch that never works": (
        only("*", {"when": ROW_PUBLIC, "body": ["{$.row.nope}"], "otherwise": {}}), CHANGE, "correct the path"),
    "every job that passes the filter": (
        {"filter": ROW_PUBLIC, "requests": {"pages.created": OLD_TITLE}}, CHANGE, "missing from pages.created"),
}  # fmt: skip

WARNINGS = {
    "filter that never discards": ({"filter": {"not": PUBLIC}}, CHANGE, "same result for every row: use $.row.public"),
    "filter typo with other topics": (
        {"filter": {"not": {"path": "$.row.pubic", "eq": False}}, "topics": ["*"]}, CHANGE, "mean $.row.public"),
    "quoted boolean": (when({"not": QUOTED}), {}, "true or false, without quotes"),
    "quoted number": (when({"path": "$.id", "gt": "5"}), {}, "a number, without quotes"),
    "unquoted string": (when({"path": "$.title", "eq": True}), {}, "in quotes"),
    "exists false": (when(NO_GONE_AT), {}, "sent as a DELETE: replace `exists: false` with `eq: null`"),
    "exists true": (when({"path": "$.gone_at", "exists": True}), {}, "with `eq: null`, and wrap that test in `not`"),
    "exists without row": (when(NO_GONE_AT), CHANGE, "use $.row.gone_at; also replace `exists: false`"),
    "changed omits when": (when(PUBLIC), {"changed": ["title"]}, 'add "public" to `changed`'),
    "old in updates": (only("updated", OLD_TITLE), CHANGE, "some pages.updated events, so they become dead letters"),
    "false for a timestamp": (when({"path": "$.gone_at", "eq": False}), {}, "use `eq: null` to test for NULL"),
    "quoted null": (when({"path": "$.gone_at", "eq": "null"}), {}, "use `eq: null` to test for NULL"),
    "unknown enum label": (when({"path": "$.state", "eq": "life"}), {}, "use one of draft, live, null"),
    "whole array": (when({"path": "$.tags", "eq": "a"}), {}, "compare one of its items"),
    "null in NOT NULL": (when({"path": "$.id", "eq": None}), {}, "it is never NULL"),
    "changed suggests a resync": (
        when(PUBLIC), {"changed": ["title"]}, "`relay capture snapshot pages --destination search`"),
    "deletes not subscribed": (
        {**when(PUBLIC), "topics": ["pages.created", "pages.updated"]}, {}, "topics omits pages.deleted"),
    "branch that works for another topic": (
        {"requests": {"*": {**OLD_TITLE, "when": ROW_PUBLIC, "otherwise": {}}}}, {**CHANGE, "changed": ["title"]},
        "missing from pages.created, pages.deleted events"),
    "filter on a mirror": (mirror(filter=PUBLIC), {}, "move the condition to `when`"),
    "when applies to deletes": (
        {"requests": {"pages.*": {**PUT, "when": ROW_PUBLIC, "otherwise": DELETE}}}, CHANGE, "PUT instead of DELETE"),
}  # fmt: skip

CORRECT = {
    "no settings": ({}, {}),
    "other table": (when(QUOTED), {"topic": "books"}),
    "two types": (when({"any": [PUBLIC, QUOTED]}), {}),
    "null": (when({"path": "$.gone_at", "eq": None}), {}),
    "inside jsonb": (when({"path": "$.extra.tags[0]", "eq": 1}), {}),
    "exists inside jsonb": (when({"path": "$.extra.hidden", "exists": False}), {}),
    "numeric string": (when({"path": "$.title", "gt": 5}), {}),
    "not a number": (when({"path": "$.id", "eq": "NaN"}), {}),
    "as_text": (when({"path": "$.id", "eq": "5"}), {"as_text": ["id"]}),
    "key": (when({"path": "$.key.id", "eq": 5}), {**CHANGE, "columns": ["title"], "changed": ["title"]}),
    "null old_record": (when({"path": "$.old_record", "eq": None}), SUPABASE),
    "changed includes when": (when(PUBLIC), {"changed": ["title", "public"]}),
    "when chooses a message": (
        only("updated", {"when": PUBLIC, "body": ["a"], "otherwise": {"body": ["b"]}}), {"changed": ["title"]}),
    "filter per topic": ({"filter": {"any": [ROW_PUBLIC, TOTAL]}, "topics": MIXED}, CHANGE),
    "filter per topic with one prefix": ({"filter": {"any": [ROW_PUBLIC, TOTAL]}}, CHANGE),
    "filter only for other topics": ({"filter": {"not": TOTAL}, "topics": MIXED}, CHANGE),
    "filter for all topics": ({"filter": TOTAL, "topics": ["*"]}, CHANGE),
    "filter per table": (
        {"filter": {"any": [PUBLIC, {"path": "$.email", "exists": True}]}, "topics": ["pages.*", "users.*"]}, {}),
    "filter on op": ({"filter": {"path": "$.op", "in": ["created", "deleted"]}}, CHANGE),
    "filter on omitted rows": ({"filter": {"path": "$.omitted", "exists": False}}, CHANGE),
    "filter on deletes": ({"filter": {"path": "$.record.id", "exists": True}}, SUPABASE),
    "exists chooses a topic": (
        {"topics": MIXED, "requests": {"*": {"when": {"path": "$.total", "exists": True}, "body": "{$.total}",
                                             "otherwise": {"body": "{$.row.id}"}}}}, CHANGE),
    "entry for another topic": ({"topics": MIXED, "requests": {"order.paid": {"body": "{$.total}"}}}, CHANGE),
    "defaults": ({"requests": {"*": {"body": ["{$.old.title|null}", "{$.nope|0}"]}}}, CHANGE),
    "old guarded by filter": (only("*", OLD_TITLE, filter={"path": "$.old.title", "prefix": "a"}), CHANGE),
    "old guarded by when": (
        only("*", {**OLD_TITLE, "when": {"path": "$.old.title", "exists": True}, "otherwise": {"body": ["new"]}}),
        CHANGE),
    "old is the only changed column": (only("updated", OLD_TITLE), {**CHANGE, "changed": ["title"]}),
    "old is the only sent column": (only("updated", OLD_TITLE), {**CHANGE, "columns": ["id", "title"]}),
    "key in path": (mirror(), {"columns": ["title"]}),
    "date": (when({"path": "$.gone_at", "gt": "2020-01-01"}), {}),
    "enum label": (when({"path": "$.state", "in": ["live", "planned"]}), {}),
    "array item": (when({"path": "$.tags[0]", "eq": "a"}), {}),
    "redundant null test": (when({"not": {"path": "$.id", "eq": None}}), {}),
    "changed includes the source": (when({"path": "$.listed", "eq": True}), {"changed": ["state"]}),
    "when chooses by op": ({"requests": {"*": {**DELETE, "when": {"path": "$.op", "eq": "deleted"}, "otherwise": PUT}}},
                           CHANGE),
    "mirror filtered by key": (mirror(filter={"path": "$.key.id", "lt": 7}), CHANGE),
    "mirror filtered by tenant": (
        mirror(filter={"path": "$.code", "eq": "a"}), {"tenant": "code", "columns": ["id", "code"]}),
    "mirror filtered by op": (mirror(filter={"not": {"path": "$.op", "eq": "snapshot"}}), CHANGE),
    "cache purge": ({"topics": ["pages.updated", "pages.deleted"], "requests": {"*": DELETE}}, {}),
    "documented filter": (yaml.safe_load(snippet("docs/produce/triggers.md", "only-created")),
                          {**CHANGE, "topic": "orders"}),
    "delete sent with op": ({"requests": {"pages.*": PUT}}, CHANGE),
    "filtered notices": (mirror(notice("/page-changed"), notice("/page-deleted"), filter=ROW_PUBLIC), CHANGE),
    "filter only on deletes": (only("deleted", DELETE, filter=ROW_PUBLIC), CHANGE),
    "filter lets the transition pass": (
        when(ROW_PUBLIC, filter={"any": [ROW_PUBLIC, {"path": "$.old.public", "eq": True}]}), CHANGE),
    "filter lets the transition pass in old_record": (
        when({"path": "$.record.public", "eq": True}, filter={"any": [
            {"path": f"$.{row}.public", "eq": True} for row in ("record", "old_record")]}), SUPABASE),
    "application topic with the prefix": ({"requests": {"pages.published": {"path": "/published"}}}, {}),
    "id inside jsonb": (mirror(indexed("id", "{$.extra}")), {}),
    "id in another column": (mirror(indexed("code")), {}),
    "key only in the header": ({}, {"columns": ["title"]}),
    "tables that share a sequence": (
        {"topics": ["*"], "requests": {"*": PUT, "pages.deleted": DELETE, "users.deleted": DELETE}}, {}),
    "empty PUT deletes": ({"requests": {"pages.*": PUT}}, {}),
    "rows that are never updated": (mirror(topics=["pages.created", "pages.deleted"]), {}),
    "application topic like the capture's": ({"requests": {"pages.delete": DELETE}}, {}),
    "filter selects a table": (
        {"topics": ["pages.*", "users.*"], "filter": IS_USERS, "requests": {"*": {"body": ["{$.row.email}"]}}}, CHANGE),
    "when selects a table": (
        {"topics": ["*"], "requests": {"*": {"when": IS_USERS, "body": ["{$.row.email}"],
                                             "otherwise": {"body": ["{$.row.title}"]}}}}, CHANGE),
    "exists recognizes deletes": ({"filter": {"path": "$.record.title", "exists": False}}, SUPABASE),
}  # fmt: skip


@pytest.mark.parametrize(("settings", "options", "expected"), FAULTS.values(), ids=FAULTS)
def test_setting_that_makes_a_topic_unsendable_is_one_fault_with_its_correction(settings, options, expected):
    [problem] = problems(settings, options)
    assert problem.startswith("fault: ")
    assert expected in problem


@pytest.mark.parametrize(("settings", "options", "expected"), WARNINGS.values(), ids=WARNINGS)
def test_other_mistake_is_one_warning_with_its_correction(settings, options, expected):
    [problem] = problems(settings, options)
    assert problem.startswith("warning: ")
    assert expected in problem


def test_topic_is_unsendable_if_both_branches_lack_a_field():
    entry = {**OLD_TITLE, "when": ROW_PUBLIC, "otherwise": OLD_TITLE}
    found = problems({"requests": {"*": entry}}, {**CHANGE, "changed": ["title"]})
    assert [each.partition(":")[0] for each in found] == ["fault", "fault"]


@pytest.mark.parametrize(("settings", "options"), CORRECT.values(), ids=CORRECT)
def test_correct_configuration_gets_no_result_with_or_without_a_database(settings, options):
    assert problems(settings, options) == []
    if "users.*" not in settings.get("topics", ()) and "$.table" not in str(settings):
        assert declared_problems(settings, options) == []
        assert declared_problems(settings, {"columns": tuple(COLUMNS)} | options) == []


@pytest.mark.parametrize(
    ("settings", "options", "expected"),
    [
        (
            only("created", {"body": "{$.row.code}"}),
            CHANGE,
            'add the column to the capture\'s `columns` ("id", "title")',
        ),
        ({"filter": ROW_PUBLIC}, CHANGE, "every job of public.pages is discarded"),
        (when(PUBLIC), {}, "add the column to the capture's `columns`"),
        (only("created", {"body": "{$.title}"}), CHANGE, "use $.row.title"),
        (only("created", {"body": "{$.title}"}), {**CHANGE, "columns": None}, "the columns are under $.row"),
        (only("created", OLD_TITLE), {**CHANGE, "columns": None}, "missing from pages.created"),
        (only("created", {"path": "/{tenant}"}), {}, "has no tenant column"),
    ],
)
def test_declared_capture_reveals_a_fault_without_a_database(settings, options, expected):
    [problem] = declared_problems(settings, {"columns": ("id", "title")} | options)
    assert problem.startswith("fault: ")
    assert expected in problem


def test_control_characters_in_a_column_name_are_escaped():
    table = CapturedTable(CAPTURE, columns(**{"id": "number", "a\x1b[2J\x9b": "string"}))
    [warning] = check(when(TOTAL), [table])
    assert warning.isprintable()


@pytest.mark.parametrize(
    ("page", "name", "topic", "options"),
    [
        ("produce/mirroring", "destination", "pages", {}),
        ("produce/mirroring", "filtered", "products", {}),
        ("produce/mirroring", "composite", "tickets", {"key": ["team", "number"]}),
        ("produce/bodies", "search", "orders", CHANGE),
        ("produce/bodies", "sqs", "orders", CHANGE),
        ("produce/bodies", "cloudevents", "orders", CHANGE),
    ],
)
def test_documented_configuration_gets_no_warning(page, name, topic, options):
    written = yaml.safe_load(snippet(f"docs/{page}.md", name))
    requests = [*written.get("destinations", {"": written}).values()][-1]["requests"]
    known = columns(id="number", team="number", number="number", title="string", is_public="boolean")
    table = CapturedTable(replace(CAPTURE, topic=topic, **options), known)
    assert check({"topics": [f"{topic}.*"], "requests": requests}, [table]) == []


def test_applied_table_with_a_name_too_long_for_utf8_is_not_the_declared_one():
    applied = CapturedTable(replace(CAPTURE, table=f'public."{"я" * 40}"'), COLUMNS)
    assert not declared_table(DeclaredCapture(TableName("public", "pages"), "pages", None), [applied]).is_inspected
