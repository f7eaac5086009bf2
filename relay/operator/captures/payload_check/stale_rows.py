"""Finds settings under which a deleted row, or a row that stops matching a condition, causes no DELETE request."""

from collections.abc import Iterator

from relay.model.filter import Predicate
from relay.operator.captures.payload_check.corrections import quote_columns
from relay.operator.captures.payload_check.evaluation import path_tests
from relay.operator.captures.payload_check.payloads import OLD_KEYS, Payload
from relay.operator.captures.payload_check.subscriptions import Request, Subscription
from relay.operator.check_result import Problem


def check_stale_rows(subscription: Subscription) -> Iterator[Problem]:
    """Yields the warnings for a destination that gets both DELETE and other requests for the table's rows."""
    requests = list(subscription.requests())
    if {request.is_delete for request in requests} != {True, False}:
        return
    messages = [*_check_filter(subscription), *_check_changed(subscription), *_check_deletes(subscription, requests)]
    yield from (("warning", message) for message in messages)


def _check_filter(subscription: Subscription) -> Iterator[str]:
    if (row_filter := subscription.destination.filter) is None:
        return
    # A filter that reads previous values may pass the update that ends a match.
    if any(test.path[:1] == (key,) for test in path_tests(row_filter.predicate) for key in OLD_KEYS):
        return
    updates = [payload for payload in subscription.payloads if payload.event == "updated"]
    if names := sorted(name for payload in updates for name in _changeable_columns(row_filter.predicate, payload)):
        yield (
            f"filter reads {quote_columns(names)}, so it discards the change that makes a row of "
            f"{subscription.table.name} stop matching, and no DELETE is sent: move the condition to `when` in the "
            "requests entry, and set `otherwise` to the request that deletes"
        )


def _check_changed(subscription: Subscription) -> Iterator[str]:
    table = subscription.table
    for payload in subscription.sent_payloads() if table.capture.changed else ():
        entry = subscription.entry(payload)
        if payload.event != "updated" or entry.when is None or not entry.may_delete:
            continue
        watched = {*(table.capture.changed or ()), *table.identity_columns}
        read = _changeable_columns(entry.when.predicate, payload) - watched
        # A generated column changes only if one of its sources does.
        if omitted := sorted(name for name in read if not watched.issuperset(table.columns[name].sources or [name])):
            names = quote_columns(omitted)
            yield (
                f"requests.{entry.topic}.when reads {names}, which the capture of {table.name} omits from `changed`, "
                f"so a row can stop matching without a DELETE: add {names} to `changed`; {subscription.resync_advice}"
            )


def _check_deletes(subscription: Subscription, requests: list[Request]) -> Iterator[str]:
    table = subscription.table
    if all(payload.event != "deleted" for payload in subscription.payloads):
        if any(subscription.entry(each.payload).when for each in requests if each.is_delete):
            yield (
                f"topics omits {table.capture.topic}.deleted, so no DELETE is sent for a deleted row of {table.name}: "
                f"subscribe to {table.capture.topic}.*"
            )
        return
    for request in requests:
        payload, entry = request.payload, subscription.entry(request.payload)
        is_shared = payload.event == "deleted" and entry.topic != payload.topic
        # `when` cannot be evaluated on an empty payload, which `fields` reports.
        if is_shared and payload.root and entry.may_delete and not request.is_delete:
            yield (
                f"requests.{entry.topic}.when applies to {payload.topic}, so a deleted row can be sent as "
                f"{request.template.method} instead of DELETE: give that topic its own entry without `when`"
            )


def _changeable_columns(predicate: Predicate, payload: Payload) -> set[str]:
    """Returns the columns whose current value the predicate reads, and that can change without a delete event."""
    if not payload.table.is_inspected:  # any column could be part of the primary key
        return set()
    values = (payload.find(test.path) for test in path_tests(predicate) if test.path[:1] != ("old",))
    return {value.column for value in values if value and value.column} - payload.table.identity_columns
