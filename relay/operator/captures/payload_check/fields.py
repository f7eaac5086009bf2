"""Finds values that a request needs but a captured table's jobs lack. Such a job becomes a dead letter."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from relay.model.body import BodyField
from relay.model.filter import Exists, JsonPath
from relay.operator.captures.payload_check import corrections
from relay.operator.captures.payload_check.evaluation import can_match, path_tests
from relay.operator.captures.payload_check.payloads import CapturedTable, Payload
from relay.operator.captures.payload_check.subscriptions import Request, Subscription
from relay.rules.matching.json_path import format_path
from relay.rules.requests.body_syntax import payload_fields, required_fields
from relay.rules.requests.method_and_path import field_names
from relay.text.counts import join_names


class _RequiredPath(NamedTuple):
    """A payload path that the setting `key` needs. `is_condition` is true for `when`, and false for `body`."""

    key: str
    path: JsonPath
    is_condition: bool


def check_fields(subscription: Subscription) -> Iterator[str]:
    """Yields a warning for each required value that some of the table's jobs lack."""
    lacking = defaultdict[_RequiredPath, list[str]](list)
    for required, payload in _unguarded_paths(subscription):
        value = payload.find(required.path)
        if value is None or value.presence == "sometimes":
            lacking[required].append(f"some {payload.topic}" if value else payload.topic)
    for required, topics in lacking.items():
        yield _missing_path_warning(required, list(dict.fromkeys(topics)), subscription.table)
    for request in subscription.requests():
        yield from _check_empty_payload(request)
        yield from _check_tenant(request)


def _unguarded_paths(subscription: Subscription) -> Iterator[tuple[_RequiredPath, Payload]]:
    """Yields the paths that are required of each payload, unless a condition diverts the jobs that lack the path."""
    for payload in subscription.payloads:
        entry = subscription.entry(payload)
        for test in path_tests(entry.when.predicate) if entry.when and payload.root else ():
            if not isinstance(test, Exists) and can_match(subscription.filter_for(payload), payload, without=test.path):
                yield _RequiredPath(f"requests.{entry.topic}.when", test.path, is_condition=True), payload
    for request in subscription.requests():
        for part in request.template.body.parts if request.template.body and request.payload.root else ():
            path = part.path if isinstance(part, BodyField) and part.default is None else None
            if path and request.is_possible_without(path):
                yield _RequiredPath(f"{request.key}.body", path, is_condition=False), request.payload


def _missing_path_warning(required: _RequiredPath, topics: list[str], table: CapturedTable) -> str:
    path = format_path(required.path)
    use = f"{required.key} reads {path}" if required.is_condition else f"{required.key} requires {{{path}}}"
    if not corrections.is_in_any_payload(required.path, table):
        fix = corrections.suggest_fix(required.path, table)
        return f"{use}, {corrections.describe_missing(table)}, so these jobs become dead letters: {fix}"
    fix = "test it only with `exists`" if required.is_condition else f"give it a default, as in {{{path}|null}}"
    if required.path[0] == "record":
        deleted_path = format_path(("old_record", *required.path[1:]))
        fix = f"add an entry to `requests` for these events, which reads {deleted_path}"
    elif not any(topic.startswith("some ") for topic in topics):
        fix += ", or add an entry to `requests` for these events"
    return f"{use}, which is missing from {join_names(topics)} events, so they become dead letters: {fix}"


def _check_empty_payload(request: Request) -> Iterator[str]:
    """A default does not help here, because a path cannot be looked up in an empty payload at all."""
    body, payload = request.template.body, request.payload
    if payload.root is None and body and (names := payload_fields(body)):
        yield (
            f'{request.key}.body uses {{{names[0]}}}, but the table {payload.table.name} is captured with shape "row", '
            f"so {payload.topic} has an empty payload: give that topic an entry that does not read the payload, or use "
            'shape "change"'
        )


def _check_tenant(request: Request) -> Iterator[str]:
    template, table = request.template, request.payload.table
    names = [*field_names(template.path), *(required_fields(template.body) if template.body else ())]
    if "tenant" in names and table.capture.tenant is None:
        yield (
            f"{request.key} requires {{tenant}}, but the capture of {table.name} has no tenant column, so these jobs "
            "become dead letters: set the capture's `tenant` option, or remove the field"
        )
