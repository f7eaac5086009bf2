"""`relay check` warns about destination settings that do not fit the payloads of a captured table."""

from dataclasses import replace

import pytest
import yaml

from relay.config.destinations import DestinationSettings
from relay.config.resolve import resolve_requests
from relay.model.captures import CaptureDefinition
from relay.model.destination import Destination
from relay.operator.captures.payload_check import payload_warnings
from relay.operator.captures.payload_check.payloads import CapturedTable, Column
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
BATCH_DELETE = {"path": "/delete-batch", "body": ["{entity_id}"]}
MIXED = ["pages.*", "order.paid"]


def check(settings, tables):
    parsed = DestinationSettings.model_validate({"url": "https://search.example/", "topics": ["pages.*"], **settings})
    requests = resolve_requests(parsed)
    return payload_warnings(
        Destination("search", settings.get("url", ""), tuple(parsed.topics), filter=parsed.filter, requests=requests),
        tables,
    )


def warnings(settings, options):
    """Checks a destination against `pages`, which has a unique `code` and is captured with `options`, and `users`."""
    users = replace(USERS, capture=replace(USERS.capture, shape=options.get("shape", "row")))
    return check(settings, [CapturedTable(replace(CAPTURE, **options), COLUMNS, [["code"]]), users])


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


def delete_where(**query):
    return {"method": "DELETE", "query": query}


PREFIXED = {"path": "/upsert", "body": {"id": "page-{entity_id}"}}
PUT_ROW = {**PUT, "body": "{$.row}"}
DELETE_IN_TABLE = {**DELETE, "body": {"table": "{$.table}"}}
IS_DELETED = {"path": "$.op", "eq": "deleted"}
NO_UPDATES = ["pages.created", "pages.deleted"]
IS_OR_WAS_PUBLIC = {"any": [ROW_PUBLIC, {"path": "$.old.public", "eq": True}]}
PUT_TITLE = {**PUT, "body": {"title": "{$.row.title}"}}

MISTAKES = {
    "filter without row": ({"filter": PUBLIC}, CHANGE, "every job of pages is discarded: use $.row.public"),
    "filter with other topics": ({"filter": PUBLIC, "topics": MIXED}, CHANGE, "is discarded: use $.row.public"),
    "filter that never discards": ({"filter": {"not": PUBLIC}}, CHANGE, "same result for every row: use $.row.public"),
    "filter typo with other topics": (
        {"filter": {"not": {"path": "$.row.pubic", "eq": False}}, "topics": ["*"]}, CHANGE, "mean $.row.public"),
    "filter for one of two tables": (
        {"filter": PUBLIC, "topics": ["pages.*", "users.*"]}, {}, 'users is discarded: correct the path (the columns'),
    "filter of wrong type": ({"filter": QUOTED}, {}, "true or false, without quotes"),
    "filter on unknown op": ({"filter": {"path": "$.op", "eq": "update"}}, CHANGE, "created, snapshot, updated"),
    "filter with exists": ({"filter": NO_GONE_AT}, {}, "discarded: replace `exists: false` with `eq: null`"),
    "quoted boolean": (when({"not": QUOTED}), {}, "true or false, without quotes"),
    "quoted number": (when({"path": "$.id", "gt": "5"}), {}, "a number, without quotes"),
    "unquoted string": (when({"path": "$.title", "eq": True}), {}, "in quotes"),
    "unknown column": (when({"path": "$.nope", "eq": 1}), {}, 'dead letters: correct the path (the columns are "id",'),
    "column not sent": (when(PUBLIC), {"columns": ["id"]}, "add \"public\" to the capture's `columns`"),
    "only the key is sent": (when(PUBLIC), {"shape": "key"}, 'capture the table with shape "row"'),
    "when without row": (when(PUBLIC), CHANGE, "use $.row.public"),
    "when without record": (when(PUBLIC), SUPABASE, "use $.record.public"),
    "when with row": (when(ROW_PUBLIC), {}, "use $.public"),
    "when on old": (when({"path": "$.old.public", "eq": True}), CHANGE, "pages.created, some pages.updated events"),
    "exists false": (when(NO_GONE_AT), {}, "deleted at the receiver: replace `exists: false` with `eq: null`"),
    "exists true": (when({"path": "$.gone_at", "exists": True}), {}, "with `eq: null`, and wrap that test in `not`"),
    "exists without row": (when(NO_GONE_AT), CHANGE, "use $.row.gone_at; also replace `exists: false`"),
    "exists in record": ({"filter": {"path": "$.record.gone_at", "exists": False}}, SUPABASE, "with `eq: null`"),
    "changed omits when": (when(PUBLIC), {"changed": ["title"]}, 'add "public" to `changed`'),
    "misspelled field": (only("created", {"body": ["{$.row.titel}"]}), CHANGE, "did you mean $.row.title"),
    "key outside columns": (only("created", {"body": "{$.row.id}"}), {**CHANGE, "columns": ["title"]}, "use $.key.id"),
    "old in updates": (only("updated", OLD_TITLE), CHANGE, "some pages.updated events, so they become dead letters"),
    "old in inserts": (only("created", OLD_TITLE), CHANGE, "give it a default, as in {$.old.title|null}"),
    "old in shape row": (only("updated", OLD_TITLE), {}, 'capture the table with shape "change"'),
    "record in deletes": (only("deleted", {"body": "{$.record.id}"}), SUPABASE, "which reads $.old_record.id"),
    "empty payload": (only("deleted", {"body": "{$.id|0}"}), {}, "pages.deleted has an empty payload"),
    "no tenant": (only("created", {"path": "/{tenant}"}), {}, "has no tenant column"),
    "columns omit key": (mirror(indexed("id")), {"columns": ["title"]}, 'add "id" to `columns`'),
    "columns omit key by default": ({}, {**SUPABASE, "columns": ["title"]}, 'add "id" to `columns`'),
    "envelope as document": (mirror(indexed("id")), CHANGE, 'set body to ["{$.row}"]'),
    "other primaryKey": (mirror(indexed("code")), {}, 'set primaryKey to "id"'),
    "primaryKey in url": (mirror({"body": ["{$}"]}, url="https://a.example/?primaryKey=code"), {}, "set primaryKey"),
    "part of the key": (mirror(indexed("id")), {"key": ["code", "id"]}, "use {entity_key_sha256} as the id"),
    "composite key not sent": (mirror({"body": ["{$}"]}), {"key": ["code", "id"]}, "does not send that value"),
    "prefixed id": (mirror({"body": {"id": "page-{$.id}"}}), {}, "identifies them by page-{$.id}"),
    "prefix only in writes": (mirror({**PUT, "path": "/page-{entity_id}"}), {}, "identifies them by page-{entity_id}"),
    "prefix only in deletes": (
        mirror({"body": {"id": "{$.id}"}}, {**DELETE, "path": "/page-{entity_id}"}), {}, "by page-{entity_id}, but"),
    "other path field": (mirror({**PUT, "path": "/{entity_key}"}), {}, "identifies them by {entity_key}"),
    "other primaryKey with POST": (mirror(indexed("code"), BATCH_DELETE), {}, 'set primaryKey to "id"'),
    "other id in body": (mirror(indexed("id", {"id": "{$.code}"})), {}, "put {entity_id} in the field"),
    "hash only in writes": (mirror(indexed("id", {"id": "{entity_key_sha256}"}), BATCH_DELETE), {}, "the same id"),
    "two tables at one path": (
        {"topics": ["*"], "requests": {"*": PUT, "pages.deleted": DELETE, "users.deleted": DELETE}}, {},
        "pages, users"),
    "false for a timestamp": (when({"path": "$.gone_at", "eq": False}), {}, "use `eq: null` to test for NULL"),
    "quoted null": (when({"path": "$.gone_at", "eq": "null"}), {}, "use `eq: null` to test for NULL"),
    "unknown enum label": (when({"path": "$.state", "eq": "life"}), {}, "use one of draft, live, null"),
    "whole array": (when({"path": "$.tags", "eq": "a"}), {}, "compare one of its items"),
    "null in NOT NULL": (when({"path": "$.id", "eq": None}), {}, "it is never NULL"),
    "changed suggests a resync": (
        when(PUBLIC), {"changed": ["title"]}, "`relay capture snapshot pages --destination search`"),
    "filter on a mirror": (mirror(indexed("id"), BATCH_DELETE, filter=PUBLIC), {}, "move the condition to `when`"),
    "when only for inserts": (
        {"requests": {**mirror()["requests"], "pages.created": when(PUBLIC)["requests"]["pages.*"]}}, {},
        "applies to only some writes"),
    "deletes not subscribed": (
        {**when(PUBLIC), "topics": ["pages.created", "pages.updated"]}, {}, "topics omits pages.deleted"),
    "delete sent as empty PUT": ({"requests": {"pages.*": PUT}}, {}, "sends pages.deleted as PUT, like an update"),
    "delete sent as row": ({"requests": {"*": indexed("id", "{$.row}")}}, CHANGE, "sends pages.deleted as POST"),
    "null document": ({"requests": {"*": indexed("id", "{$.record}")}}, SUPABASE, "sends pages.deleted as POST"),
    "prefix missing in query": (mirror(PREFIXED, delete_where(id="eq.{entity_id}")), {}, "by page-{entity_id}"),
    "prefix missing in body": (
        mirror(PREFIXED, {"path": "/delete", "body": {"ids": ["{entity_id}"]}}), {}, "by page-{entity_id}"),
    "other field in query": (mirror(PUT, delete_where(id="{entity_key}")), {}, "identifies them by {entity_id}"),
    "filter on a mirror that deletes with POST": (
        mirror(PUT, {"path": "/points/delete", "body": {"points": ["{entity_id}"]}}, filter=PUBLIC), {},
        "move the condition to `when`"),
    "misspelled entry": ({"requests": {"pages.*": PUT, "pages.delete": DELETE}}, {}, "pages.delete matches no topic"),
    "entry named like the statement": ({"requests": {"pages.insert": PUT}}, {}, "pages.insert matches no topic"),
    "delete entry with another name": ({"requests": {"pages.gone": DELETE}}, {}, "pages.gone matches no topic"),
    "copy of a jsonb member without updates": (
        mirror({**PUT, "body": {"color": "{$.extra.color}"}}, topics=NO_UPDATES), {}, "topics omits pages.updated"),
    "copy of an array item without updates": (
        mirror({**PUT, "body": {"tag": "{$.tags[0]|null}"}}, topics=NO_UPDATES), {}, "topics omits pages.updated"),
    "transition passes without its column": (
        mirror(PUT_TITLE, filter=IS_OR_WAS_PUBLIC), CHANGE, "move the condition to `when`"),
    **{f"write entry named {name}": (
        {"requests": {f"pages.{name}": PUT, "pages.deleted": DELETE}}, {}, f"pages.{name} matches no topic")
       for name in ("upsert", "upserted", "saved", "added", "write", "new")},
    "misnamed write entry that posts": (
        {"requests": {"pages.upsert": indexed("id"), "pages.deleted": DELETE}}, {}, "pages.upsert matches no topic"),
    "dotted prefix only in deletes": (
        mirror(PUT, {**DELETE, "path": "/page.{entity_id}"}), {}, "by page.{entity_id}, but"),
    "null inside the document": (
        {"requests": {"*": {**PUT, "body": {"doc": "{$.record}"}}}}, SUPABASE, "sends pages.deleted as PUT"),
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
    "listed topic with the prefix": ({"topics": ["pages.*", "pages.read"], "requests": {"pages.read": PUT}}, {}),
    "defaults": ({"requests": {"*": {"body": ["{$.old.title|null}", "{$.nope|0}"]}}}, CHANGE),
    "old guarded by filter": (only("*", OLD_TITLE, filter={"path": "$.old.title", "prefix": "a"}), CHANGE),
    "old guarded by when": (
        only("*", {**OLD_TITLE, "when": {"path": "$.old.title", "exists": True}, "otherwise": {"body": ["new"]}}),
        CHANGE),
    "old is the only changed column": (only("updated", OLD_TITLE), {**CHANGE, "changed": ["title"]}),
    "old is the only sent column": (only("updated", OLD_TITLE), {**CHANGE, "columns": ["id", "title"]}),
    "key in path": (mirror(), {"columns": ["title"]}),
    "key in envelope": ({}, {**CHANGE, "columns": ["title"]}),
    "key in query": (
        mirror({"query": {"id": "eq.{entity_id}"}}, {"method": "DELETE", "query": {"id": "eq.{entity_id}"}}),
        {"columns": ["title"]}),
    "unique column instead of key": ({}, {"columns": ["code", "title"]}),
    "tenant completes the key": ({}, {"key": ["title", "id"], "tenant": "title", "columns": ["id"]}),
    "message without key": (only("created", {"body": {"text": "New: {$.title}"}}), {"columns": ["title"]}),
    "entity_id as primaryKey": (mirror(indexed("uid", {"uid": "{entity_id}"})), {"key": ["code", "id"]}),
    "nested primaryKey": (mirror(indexed("key.id")), CHANGE),
    "same prefix": (mirror(indexed("id", {"id": "p-{$.id}"}), {**DELETE, "path": "/p-{entity_id}"}), {}),
    "OData key": (mirror({"body": {"id": "{$.id}"}}, {**DELETE, "path": "/Pages({entity_id})"}), {}),
    "file extension": (mirror({**PUT, "path": "/{entity_id}.json"}), {}),
    "delete by column": (
        mirror(indexed("code", "{$.row}"), {"path": "/delete-batch", "body": ["{$.row.code}"]}), CHANGE),
    "date": (when({"path": "$.gone_at", "gt": "2020-01-01"}), {}),
    "enum label": (when({"path": "$.state", "in": ["live", "planned"]}), {}),
    "array item": (when({"path": "$.tags[0]", "eq": "a"}), {}),
    "redundant null test": (when({"not": {"path": "$.id", "eq": None}}), {}),
    "changed includes the source": (when({"path": "$.listed", "eq": True}), {"changed": ["state"]}),
    "when chooses a channel": (
        only("updated", {"when": PUBLIC, "path": "/a", "otherwise": {"path": "/b"}}), {"changed": ["title"]}),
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
    "same prefix in body": (mirror(PREFIXED, {"path": "/delete", "body": {"ids": ["page-{entity_id}"]}}), {}),
    "same prefix in query": (mirror(PREFIXED, delete_where(id="page-{entity_id}")), {}),
    "same prefix after an operator": (mirror(PREFIXED, delete_where(id="eq.page-{entity_id}")), {}),
    "same prefix in a named OData key": (mirror(PREFIXED, {**DELETE, "path": "/Pages(id='page-{entity_id}')"}), {}),
    "same file name": (mirror({"body": {"id": "{$.id}.json"}}, {**DELETE, "path": "/{entity_id}.json"}), {}),
    "id with a slash": (mirror({"body": {"id": "pages/{$.id}"}}, {**DELETE, "path": "/pages/{entity_id}"}), {}),
    "delete by another field": (
        mirror({"body": {"id": "page-{$.id}", "page": "{$.id}"}}, delete_where(page="eq.{entity_id}")), {}),
    "delete by expression": (
        mirror(indexed("code"), {"path": "/delete", "body": {"filter": "id = {entity_id}"}}), {}),
    "id of the event": (mirror({"body": {"id": "change-{$.id}", "page": "{$.id}"}}), {}),
    "id in the whole payload": (mirror({}), {}),
    "literal braces beside the id": (mirror({"body": {"a": "{{$[}}", "id": "p-{$.id}", "page": "{$.id}"}}), {}),
    "write without content": (mirror({"path": "/rebuild", "body": {"all": True}}), {}),
    "two notices": (
        mirror(notice("/page-created"), notice("/page-deleted"), topics=["pages.created", "pages.deleted"]), CHANGE),
    "filtered notices": (mirror(notice("/page-changed"), notice("/page-deleted"), filter=ROW_PUBLIC), CHANGE),
    "notices named by verb": (mirror(notice("/pages/update"), notice("/pages/delete"), filter=ROW_PUBLIC), CHANGE),
    "notice after a write": (mirror(PUT, notice("/page-deleted"), filter=ROW_PUBLIC), CHANGE),
    "filter only on deletes": (only("deleted", DELETE, filter=ROW_PUBLIC), CHANGE),
    "filter lets the transition pass": (
        when(ROW_PUBLIC, filter={"any": [ROW_PUBLIC, {"path": "$.old.public", "eq": True}]}), CHANGE),
    "filter lets the transition pass in old_record": (
        when({"path": "$.record.public", "eq": True}, filter={"any": [
            {"path": f"$.{row}.public", "eq": True} for row in ("record", "old_record")]}), SUPABASE),
    "copy of only the key": (mirror({**PUT, "body": {"id": "{$.id}"}}, topics=["pages.created", "pages.deleted"]), {}),
    "application topic with the prefix": ({"requests": {"pages.published": {"path": "/published"}}}, {}),
    "application topics below the prefix": ({"requests": {"pages.comments.*": {"path": "/comments"}}}, {}),
    "op with a default": ({"requests": {"*": {**PUT, "body": ["{$.row}", '{$.op|""}']}}}, CHANGE),
    "row and envelope": ({"requests": {"*": {**PUT, "body": ["{$.row}", "{$}"]}}}, CHANGE),
    "null replaces the document": ({"requests": {"*": {**PUT, "body": "{$.record}"}}}, SUPABASE),
    "deletes go to otherwise": (
        {"requests": {"*": {**PUT_ROW, "when": {"not": IS_DELETED}, "otherwise": notice("/remove")}}}, CHANGE),
    "tombstone chosen by op": (
        {"requests": {"*": {**PUT, "when": IS_DELETED, "body": {"gone": True, "was": "{$.row}"},
                            "otherwise": PUT_ROW}}}, CHANGE),
    "table named in the delete": (
        {"topics": ["*"], "requests": {"*": PUT, "pages.deleted": DELETE_IN_TABLE, "users.deleted": DELETE_IN_TABLE}},
        CHANGE),
    "transition passes with its column": (mirror(PUT_ROW, filter=IS_OR_WAS_PUBLIC), CHANGE),
    "transition passes with a generated column": (
        mirror({**PUT, "body": {"listed": "{$.row.listed}"}},
               filter={"any": [{"path": f"$.{row}.state", "eq": "live"} for row in ("row", "old")]}), CHANGE),
    "transition passes with the source column": (
        mirror({**PUT, "body": {"state": "{$.row.state}"}},
               filter={"any": [{"path": f"$.{row}.listed", "eq": True} for row in ("row", "old")]}), CHANGE),
    "transition makes the receiver reload": (mirror(notice("/reindex"), filter=IS_OR_WAS_PUBLIC), CHANGE),
    "transition deletes": (
        mirror({**PUT_TITLE, "when": ROW_PUBLIC, "otherwise": DELETE}, filter=IS_OR_WAS_PUBLIC), CHANGE),
    "application write with a mirror": ({"requests": {**mirror()["requests"], "pages.saved": PUT}}, {}),
    "application write with webhooks": ({"requests": {"pages.saved": PUT}}, {}),
    "application write below the document": (
        {"requests": {"pages.saved": {**PUT, "path": "/{entity_id}/saved"}, "pages.deleted": DELETE}}, {}),
    "application notice with a mirror": (
        {"requests": {"pages.saved": {"path": "/saved"}, "pages.deleted": DELETE}}, {}),
    "application delete with document writes": (
        {"requests": {"pages.created": PUT, "pages.updated": PUT, "pages.erased": BATCH_DELETE}}, {}),
    "same dotted prefix": (mirror(*({**each, "path": "/page.{entity_id}"} for each in (PUT, DELETE))), {}),
    "operator before a path's id": (mirror(PUT, delete_where(id="eq.{entity_id}")), {}),
    "delete by a nested id": (
        mirror({"method": "PUT", "body": {"id": "{entity_key}", "metadata": {"id": "{entity_id}"}}},
               {"path": "/delete", "body": {"filter": {"id": "{entity_id}"}}}), {}),
    "delete by a cache tag": (
        mirror({**PUT, "body": {"tag": "{entity_key}", "doc": "{$}"}}, delete_where(key="{entity_key}")), {}),
    "application delete with webhooks": ({"requests": {"pages.purged": BATCH_DELETE}}, {}),
    "application delete with a mirror": (
        {"requests": {"pages.*": {**DELETE, "when": IS_DELETED, "otherwise": PUT}, "pages.purged": BATCH_DELETE}},
        CHANGE),
    "null member in Firebase": (
        {"requests": {"*": {**PUT, "path": "/{entity_id}.json", "body": {"doc": "{$.record}"}}}}, SUPABASE),
    "null member in a merge patch": (
        {"requests": {"*": {**PUT, "method": "PATCH", "body": {"doc": "{$.record}"}}}}, SUPABASE),
    "record and old_record": (
        {"requests": {"*": {**PUT, "body": {"new": "{$.record}", "old": "{$.old_record}"}}}}, SUPABASE),
}  # fmt: skip


@pytest.mark.parametrize(("settings", "options", "expected"), MISTAKES.values(), ids=MISTAKES)
def test_mistake_gets_one_warning_with_its_correction(settings, options, expected):
    [warning] = warnings(settings, options)
    assert expected in warning


@pytest.mark.parametrize(("settings", "options"), CORRECT.values(), ids=CORRECT)
def test_correct_configuration_gets_no_warning(settings, options):
    assert warnings(settings, options) == []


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


def filtered_posts(delete_path):
    return warnings(mirror(notice("/save"), notice(delete_path), filter=ROW_PUBLIC), CHANGE)


@pytest.mark.parametrize(
    "path",
    ["/_delete_by_query", "/deleteByQuery", "/deleteObjects", "/delete-document", "/deleteDocument",
     "/documents/delete", "/entities/delete", "/documents:batchDelete", "/delete-document/{entity_id}"],
)  # fmt: skip
def test_filter_on_a_mirror_that_only_posts_gets_a_warning(path):
    [warning] = filtered_posts(path)
    assert "move the condition to `when`" in warning


@pytest.mark.parametrize("path", ["/deleted", "/DELETED", "/deletedPages", "/documents/deleted", "/delete-log/pages"])
def test_path_that_does_not_end_with_the_verb_is_not_a_delete(path):
    assert filtered_posts(path) == []
