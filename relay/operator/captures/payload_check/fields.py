"""Finds values that a request needs but a captured table's jobs lack. Such a job becomes a dead letter.

That is a fault if no job of a topic can be sent, or if a request can be built for no job. Otherwise, it is a warning.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from relay.model.body import BodyField
from relay.model.filter import Exists, JsonPath
from relay.operator.captures.payload_check import corrections
from relay.operator.captures.payload_check.evaluation import can_match, path_tests
from relay.operator.captures.payload_check.payloads import CapturedTable, Payload
from relay.operator.captures.payload_check.subscriptions import Request, Subscription
from relay.operator.check_result import Problem
from relay.rules.matching.json_path import format_path
from relay.rules.requests.body_syntax import payload_fields, required_fields
from relay.rules.requests.coverage import find_unsendable
from relay.rules.requests.method_and_path import field_names
from relay.text.counts import join_names


class _RequiredPath(NamedTuple):
    """A payload path that the request or entry `key` needs. `is_condition` is true for `when`, and false for `body`."""

    key: str
    path: JsonPath
    is_condition: bool


def check_fields(subscriptions: Sequence[Subscription]) -> Iterator[Problem]:
    """Yields a problem for each required value that some jobs of the subscribed tables lack."""
    requests = [request for subscription in subscriptions for request in subscription.requests()]
    unsendable = find_unsendable(
        {(each.key, each.payload.topic): all(map(each.payload.find, _body_paths(each))) for each in requests}
    )
    for subscription in subscriptions:
        lacking, faults = defaultdict[_RequiredPath, list[str]](list), set[_RequiredPath]()
        for required, payload in _unguarded_paths(subscription):
            value = payload.find(required.path)
            if value is None or value.presence == "sometimes":
                lacking[required].append(f"some {payload.topic}" if value else payload.topic)
            if value is None and (required.is_condition or (required.key, payload.topic) in unsendable):
                faults.add(required)
        for required, topics in lacking.items():
            message = _describe_missing_path(required, list(dict.fromkeys(topics)), subscription.table)
            yield "fault" if required in faults else "warning", message
        yield from _check_empty_payloads(subscription)
    for request in requests:
        yield from _check_tenant(request)


def _unguarded_paths(subscription: Subscription) -> Iterator[tuple[_RequiredPath, Payload]]:
    """Yields the paths that are required of each payload, unless a condition diverts the jobs that lack the path."""
    for payload in subscription.payloads:
        entry = subscription.entry(payload)
        for test in path_tests(entry.when.predicate) if entry.when and payload.root else ():
            if not isinstance(test, Exists) and can_match(subscription.filter_for(payload), payload, without=test.path):
                yield _RequiredPath(f"requests.{entry.topic}", test.path, is_condition=True), payload
    for request in subscription.requests():
        for path in _body_paths(request) if request.payload.root else ():
            if request.is_possible_without(path):
                yield _RequiredPath(request.key, path, is_condition=False), request.payload


def _body_paths(request: Request) -> list[JsonPath]:
    """Returns the payload paths that the request's body reads without a default."""
    parts = request.template.body.parts if request.template.body else ()
    return [part.path for part in parts if isinstance(part, BodyField) and part.default is None and part.path]


def _describe_missing_path(required: _RequiredPath, topics: list[str], table: CapturedTable) -> str:
    path = format_path(required.path)
    use = f"{required.key}.when reads {path}" if required.is_condition else f"{required.key}.body requires {{{path}}}"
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


def _check_empty_payloads(subscription: Subscription) -> Iterator[Problem]:
    """A default does not help here, because a path cannot be looked up in an empty payload at all."""
    for payload in subscription.payloads:
        entry = subscription.entry(payload)
        names = payload_fields(entry.body) if entry.body else []
        if payload.root is None and (entry.when or names):
            use = f"when applies to {payload.topic}" if entry.when else f"body uses {{{names[0]}}}"
            message = (
                f'requests.{entry.topic}.{use}, but {payload.table.name} is captured with shape "row", so '
                f"{payload.topic} has an empty payload, and every delete becomes a dead letter: give that topic its "
                "own entry that has no `when` and does not read the payload"
            )
            yield "fault", message


def _check_tenant(request: Request) -> Iterator[Problem]:
    template, table = request.template, request.payload.table
    names = [*field_names(template.path), *(required_fields(template.body) if template.body else ())]
    if "tenant" in names and table.capture.tenant is None:
        message = (
            f"{request.key} requires {{tenant}}, but the capture of {table.name} has no tenant column, so these jobs "
            "become dead letters: set the capture's `tenant` option, or remove the field"
        )
        yield "fault", message
