"""Checks that the receiver can tell which row a write is for, and that deletes address the document that was written.

The receiver's API is unknown, so the check relies on three conventions for a document's id: the body field that the
query parameter `primaryKey` names (Meilisearch), a path segment, and a body field named `id`. Ids are compared as
templates, in which `{entity_id}` also stands for the table's primary key column. A delete may surround the id with
syntax of its own, as in `id=eq.42`.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from urllib.parse import parse_qs, parse_qsl, unquote

from relay.model.body import BodyField
from relay.model.filter import JsonPath
from relay.operator.captures.payload_check.corrections import quote_columns
from relay.operator.captures.payload_check.payloads import Payload, Value
from relay.operator.captures.payload_check.subscriptions import Request, Subscription
from relay.rules.matching.json_path import format_path, parse_path
from relay.rules.requests.body_syntax import parse_body
from relay.rules.requests.method_and_path import append_path, field_names
from relay.text.counts import join_names

_PATH_FIELD = re.compile(r"\{(\$[^{}|]*)\}")
# The parts of a path segment that do not belong to the id, as in `42.json`, `42:update` and `Items('42')`.
_SEGMENT_SYNTAX = re.compile(r"^\w+\((?:\w+=)?'?|'?\)$|[.:]\w+$")
_ENTITY_FIELDS = ("entity_id", "entity_key", "entity_key_sha256")
_GUIDE = "docs/produce/mirroring.md#document-ids"


def check_documents(subscription: Subscription) -> Iterator[str]:
    """Yields at most one warning for each request that writes one of the table's rows."""
    requests = list(subscription.requests())
    deletes = [each for each in requests if each.is_delete]
    for write in requests:
        if write.is_delete or write.payload.event == "deleted" or _is_unrenderable(write):
            continue
        query = append_path(subscription.destination.url, write.template.path).partition("?")[2]
        primary_key = parse_qs(query).get("primaryKey", [None])[-1]
        warnings = (
            _omitted_key_warning(write, primary_key, is_mirrored=bool(deletes)),
            _absent_id_warning(write, primary_key) if primary_key else None,
            *(_other_id_warning(write, primary_key, delete) for delete in deletes),
        )
        if warning := next(filter(None, warnings), None):
            yield warning


def check_shared_ids(subscriptions: Sequence[Subscription]) -> Iterator[str]:
    """Yields a warning if two tables with numeric primary keys write and delete documents at the same path."""
    tables_by_path = defaultdict[str, list[str]](list)
    for subscription in subscriptions:
        table = subscription.table
        kinds = [table.columns[name].kind for name in table.capture.key if name in table.columns]
        # A body can say which table the id belongs to.
        deletes = [
            each.template
            for each in subscription.requests()
            if each.template.method == "DELETE" and not (each.template.body and _body_fields(each))
        ]
        for path in {template.path for template in deletes} if subscription.is_mirror and kinds == ["number"] else ():
            if "{entity_id}" in path and "{entity_key}" not in path:
                tables_by_path[path].append(table.name)
    for path, names in sorted(tables_by_path.items()):
        if len(names) > 1:
            yield (
                f"requests uses the path {path} for {join_names(names)}, so rows with equal primary keys overwrite and "
                "delete each other's documents: use a separate path per table, or use {entity_key}"
            )


def _is_unrenderable(write: Request) -> bool:
    """Whether the body requires a path that does not exist. `fields` reports that mistake."""
    return any(field.path and not field.default and not write.payload.find(field.path) for field in _body_fields(write))


def _omitted_key_warning(write: Request, primary_key: str | None, *, is_mirrored: bool) -> str | None:
    table, capture = write.payload.table, write.payload.table.capture
    omitted = [name for name in capture.key if name not in (capture.columns or capture.key)]
    if not omitted or _entity_field(write):
        return None
    # A message that only mentions a few columns, such as a chat notification, does not need to identify its row.
    if not (is_mirrored or any(value.kind == "object" for value in _sent_values(write))):
        return None
    known = {*_sent_columns(write), capture.tenant}  # the tenant is also sent in a header
    if any(known.issuperset(key) for key in (capture.key, *table.unique_keys)):
        return None
    alternative = "" if primary_key else ", or put {entity_id} in the request's path, query or body"
    return (
        f"{write.key} sends rows of {table.name} without their primary key, which the capture's `columns` omits, so "
        f"the receiver cannot identify them: add {quote_columns(omitted)} to `columns`{alternative}"
    )


def _absent_id_warning(write: Request, primary_key: str) -> str | None:
    if not _is_object(write) or _document_field(write, primary_key) is not None:
        return None
    row_path = {"change": "$.row", "supabase": "$.record"}.get(write.payload.table.capture.shape)
    fix = (
        f'set body to ["{{{row_path}}}"]'
        if row_path and _document(write) == "{$}"
        else _primary_key_fix(write, primary_key)
    )
    return (
        f"{write.key} sets primaryKey to {quote_columns([primary_key])}, but the documents of "
        f"{write.payload.table.name} have no such field, so the receiver cannot identify them: {fix}"
    )


def _other_id_warning(write: Request, primary_key: str | None, delete: Request) -> str | None:
    target = _delete_target(delete, primary_key)
    deleted_id = _path_id(delete) or target or _entity_field(delete)
    if deleted_id is None:
        return None
    capture, fix = write.payload.table.capture, f"use the same id in both requests ({_GUIDE})"

    # A dot ends an operator in `id=eq.42`, but is part of the id if one path is `/42` and the other is `/page.42`.
    dot = "." if _path_id(write) and _path_id(delete) else ""

    def is_deleted(written: str) -> bool:
        whole_id = rf"(?<![\w{dot}:}}-]){re.escape(_expand(written, write.payload))}(?![\w{{-])"
        return bool(re.search(whole_id, _expand(target or "", delete.payload)))

    if target and primary_key and (written_id := _document_field(write, primary_key)):
        is_same = is_deleted(written_id)
        fix = _primary_key_fix(write, primary_key) if "{$" in written_id and "{entity_" in deleted_id else fix
        written_id += " (primaryKey)"
    elif "{entity_" not in deleted_id:
        return None  # the delete uses a column, and nothing says which field the receiver takes as the id
    elif target and (written_id := _path_id(write)):
        is_same = is_deleted(written_id)
    elif target and (written_id := _document_field(write, "id")) and "{entity_" in _expand(written_id, write.payload):
        # `id` is only a convention, so the receiver may take another field that has the deleted value.
        is_same = is_deleted(written_id) or any(is_deleted(text) for _, text in _body_texts(write) if "{" in text)
    else:
        # The id is unknown, but a receiver cannot find a document by a value that no write has sent.
        has_key = len(capture.key) == 1 and capture.key[0] in _sent_columns(write)
        is_same = has_key or bool(_entity_field(write)) or not _sent_values(write)
        written_id = None
    if is_same:
        return None
    writes = f"identifies them by {written_id}" if written_id else "does not send that value"
    return (
        f"{delete.key} deletes documents of {capture.table} (primary key {quote_columns(capture.key)}) by "
        f"{deleted_id}, but {write.key} {writes}, so deletes miss their documents or remove others: {fix}"
    )


def _primary_key_fix(write: Request, primary_key: str) -> str:
    key = write.payload.table.capture.key
    if len(key) > 1:
        return f"use {{entity_key_sha256}} as the id, and send it in the body of a POST to delete ({_GUIDE})"
    if key != [primary_key] and _document_field(write, key[0]):
        return f"set primaryKey to {quote_columns(key)}, and rebuild the index ({_GUIDE})"
    return f"put {{entity_id}} in the field that primaryKey names ({_GUIDE})"


def _body_fields(request: Request) -> list[BodyField]:
    body = request.template.body or parse_body("{$}")
    return [part for part in body.parts if isinstance(part, BodyField)]


def _entity_field(request: Request) -> str | None:
    """Returns the first field in the request's path, query or body that is derived from the entity key."""
    names = [*field_names(request.template.path), *(field.name for field in _body_fields(request))]
    return next((f"{{{name}}}" for name in names if name in _ENTITY_FIELDS), None)


def _path_id(request: Request) -> str | None:
    """Returns the id in the last path segment that contains the entity key."""
    for segment in reversed(request.template.path.partition("?")[0].split("/")):
        if set(field_names(segment)) & {*_ENTITY_FIELDS}:
            return _SEGMENT_SYNTAX.sub("", unquote(segment))
    return None


def _body_id(request: Request) -> str | None:
    """Returns the template of a body that is nothing but an id, or a list of one id."""
    document = _document(request)
    return (
        document
        if isinstance(document, str) and _body_fields(request) and not _is_object(request) and request.template.body
        else None
    )


def _delete_target(delete: Request, primary_key: str | None) -> str | None:
    """Returns the part of a delete that contains the document's id, or None if it may select by another field."""
    path, _, query = delete.template.path.partition("?")
    if _path_id(delete):
        return unquote(path)
    named = [*parse_qsl(query), *_body_texts(delete)]
    ids = (text for name, text in named if name in ("id", "ids", primary_key) and "{entity_" in text)
    return _body_id(delete) or next(ids, None)


def _body_texts(request: Request) -> list[tuple[str, str]]:
    """Returns each string in the body template, with the name of the nearest object member that contains it."""
    nodes: list[tuple[str, object]] = [("", _document(request))]
    for name, node in nodes:  # also visits the nodes that the loop appends
        if isinstance(node, dict):
            nodes.extend(node.items())
        elif isinstance(node, list):
            nodes.extend((name, item) for item in node)
    return [(name, node) for name, node in nodes if isinstance(node, str)]


def _sent_values(request: Request) -> list[Value]:
    paths = [() if field.name == "payload_text" else field.path for field in _body_fields(request)]
    return [value for path in paths if path is not None and (value := request.payload.find(path))]


def _nested_values(request: Request) -> list[Value]:
    values = _sent_values(request)
    for value in values:  # also visits the members that the loop appends
        values.extend(value.members.values())
    return values


def _sent_columns(request: Request) -> set[str | None]:
    """Returns the columns that the request's body always contains. None stands for values that are not columns."""
    return {value.column for value in _nested_values(request) if value.presence == "always"}


def copied_columns(request: Request) -> set[str]:
    """Returns the columns that an update can change and that the body reads, even in part, as in `$.attrs.color`."""
    return {value.column for value in _nested_values(request) if value.column} - request.payload.table.identity_columns


def _document(request: Request) -> object:
    """Returns the body template as a JSON value, without the array that wraps a single document."""
    body = request.template.body
    document = "{$}" if body is None else json.loads(body.text or "null")
    return document[0] if isinstance(document, list) and len(document) == 1 else document


def _is_object(request: Request) -> bool:
    document = _document(request)
    path = _whole_value_path(document)
    value = None if path is None else request.payload.find(path)
    return isinstance(document, dict) or (value is not None and value.kind == "object")


def _document_field(request: Request, name: str) -> str | None:
    """Returns the template of one of the document's fields, or None if there is no such field. Dots mean nesting."""
    node, steps = _document(request), name.split(".")
    while steps and isinstance(node, dict):
        node = node.get(steps.pop(0))
    if not steps:
        return None if node is None else str(node)
    path = _whole_value_path(node)
    return None if path is None or not request.payload.find((*path, *steps)) else f"{{{format_path((*path, *steps))}}}"


def _whole_value_path(node: object) -> JsonPath | None:
    """Returns the payload path if a template value consists of exactly one path field."""
    match parse_body(node).parts if isinstance(node, str) else ():
        case (BodyField(path=path),):
            return path
    return None


def _expand(template: str, payload: Payload) -> str:
    """Rewrites an id template so that templates with the same result are equal."""
    capture = payload.table.capture

    def name_column(field: re.Match[str]) -> str:
        value = payload.find(parse_path(field[1], 0)[0])
        if value is None or value.column is None or value.presence != "always":
            return field[0]
        return "{entity_id}" if [value.column] == capture.key else f"{{column {value.column}}}"

    return _PATH_FIELD.sub(name_column, template.replace("{entity_key}", f"{capture.topic}:{{entity_id}}"))
