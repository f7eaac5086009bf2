"""Finds conditions in `filter` and `when` that have the same result for every row of a captured table.

A condition may be meant for another topic that the destination receives, and the payloads of those topics are unknown.
Such a condition is reported only if it drops every row of a table, or if its path evidently refers to a capture.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from relay.model.destination import Destination
from relay.model.filter import Exists, JsonPath, Junction, Predicate
from relay.operator.captures.payload_check import corrections
from relay.operator.captures.payload_check.evaluation import ValueTest, can_accept, can_match, path_tests
from relay.operator.captures.payload_check.payloads import Payload, Value
from relay.operator.captures.payload_check.subscriptions import Subscription, is_table_pattern
from relay.rules.matching.json_path import format_path
from relay.text.counts import join_names

_TYPE_FIXES = {
    "boolean": "use eq with true or false, without quotes",
    "number": "compare it with a number, without quotes",
    "string": "put the value in quotes",
}


@dataclass(frozen=True, slots=True)
class _Setting:
    """A `filter` or `when` setting.

    `loss` describes what happens to a table if none of its rows match, and is None if that is harmless. If `is_strict`
    is true, comparing a missing path makes the job a dead letter, which the `fields` module reports.
    """

    key: str
    predicate: Predicate
    loss: str | None
    has_other_topics: bool
    is_strict: bool

    def rejects(self, payload: Payload) -> bool:
        """Whether the condition is false for every job that has this payload."""
        compared = (test.path for test in path_tests(self.predicate) if not isinstance(test, Exists))
        return not can_match(self.predicate, payload) and (not self.is_strict or all(map(payload.find, compared)))


@dataclass(frozen=True, slots=True)
class _Mistake:
    """A test of `path` that ignores the row's values. `is_certain` is false if another topic could explain it."""

    path: JsonPath
    cause: str
    fix: str
    is_certain: bool = False


def check_filter(destination: Destination, subscriptions: Sequence[Subscription]) -> Iterator[str]:
    """Yields the warnings about the destination's `filter`."""
    if destination.filter is None:
        return
    predicate = destination.filter.predicate
    has_other_topics = _has_other_topics(destination, subscriptions) or _may_share_prefix(predicate, subscriptions)
    setting = _Setting("filter", predicate, "every job of {} is discarded", has_other_topics, is_strict=False)
    yield from _check(setting, [(each, each.payloads) for each in subscriptions])


def check_when(destination: Destination, subscriptions: Sequence[Subscription]) -> Iterator[str]:
    """Yields the warnings about the `when` conditions in the destination's `requests`."""
    for entry in destination.requests:
        if entry.when is None or entry.otherwise is None:
            continue
        loss = "every row of {} is deleted at the receiver" if entry.otherwise.method == "DELETE" else None
        is_shared = not any(is_table_pattern(entry.topic, each.table) for each in subscriptions)
        has_other_topics = is_shared and _has_other_topics(destination, subscriptions)
        setting = _Setting(f"requests.{entry.topic}.when", entry.when.predicate, loss, has_other_topics, is_strict=True)
        yield from _check(setting, [(each, each.payloads_handled_by(entry)) for each in subscriptions])


def check_changed(subscription: Subscription) -> Iterator[str]:
    """Yields a warning if an update can change the result of `when` without producing an event."""
    table = subscription.table
    if table.capture.changed is None:
        return
    for payload in subscription.sent_payloads():
        entry = subscription.entry(payload)
        if payload.event != "updated" or entry.when is None or entry.otherwise is None:
            continue
        # Two POSTs to the same URL are variants of a notification, so the receiver has no copy that could go stale.
        if {(each.method, each.path) for each in entry.branches.values()} == {("POST", entry.path)}:
            continue
        values = (payload.find(test.path) for test in path_tests(entry.when.predicate))
        read = {value.column for value in values if value and value.column}
        if omitted := sorted(read - {*table.capture.changed, *table.identity_columns}):
            names = corrections.quote_columns(omitted)
            yield (
                f"requests.{entry.topic}.when reads {names}, which the capture of {table.name} omits from `changed`, "
                f"so a row that stops matching stays at the receiver: add {names} to `changed`"
            )


def _has_other_topics(destination: Destination, subscriptions: Sequence[Subscription]) -> bool:
    return any(
        not any(is_table_pattern(pattern, each.table) for each in subscriptions) for pattern in destination.topics
    )


def _may_share_prefix(predicate: Predicate, subscriptions: Sequence[Subscription]) -> bool:
    """Whether the filter seems to have one alternative for a capture, and another for topics with the same prefix.

    For example, `order.*` also matches an `order.paid` job that the application inserts.
    """
    has_wildcard = any(f"{each.table.capture.topic}.*" in each.destination.topics for each in subscriptions)
    if not (has_wildcard and isinstance(predicate, Junction) and predicate.kind == "any"):
        return False
    return any(corrections.is_wrapped(test.path) for test in path_tests(predicate))


def _check(setting: _Setting, received: Sequence[tuple[Subscription, Sequence[Payload]]]) -> Iterator[str]:
    """Yields the warnings about one setting. `received` has the payloads that reach the setting from each table."""
    reported, everything = set[JsonPath](), list[Payload]()
    for subscription, table_payloads in received:
        payloads = [payload for payload in table_payloads if payload.root]
        everything += payloads
        if setting.loss and subscription.is_explicit and all(setting.rejects(payload) for payload in payloads):
            for mistake in _find_mistakes(setting, payloads):
                reported.add(mistake.path)
                yield f"{setting.key} {mistake.cause}, so {setting.loss.format(subscription.table.name)}: {mistake.fix}"
    for mistake in _find_mistakes(setting, everything):
        if mistake.path not in reported and (mistake.is_certain or not setting.has_other_topics):
            yield f"{setting.key} {mistake.cause}, so that test has the same result for every row: {mistake.fix}"


def _find_mistakes(setting: _Setting, payloads: Sequence[Payload]) -> Iterator[_Mistake]:
    tests_by_path = defaultdict[JsonPath, list[Exists | ValueTest]](list)
    for test in path_tests(setting.predicate) if payloads else ():
        tests_by_path[test.path].append(test)
    for path, tests in tests_by_path.items():
        found = [(payload, value) for payload in payloads if (value := payload.find(path))]
        comparisons = [test for test in tests if not isinstance(test, Exists)]
        if not found:
            if not (comparisons and setting.is_strict):
                yield _missing_path(path, payloads)
        # A condition may accept two types on purpose, for example while a column's type changes.
        elif comparisons and not any(can_accept(test, value) for test in comparisons for _, value in found):
            yield _wrong_value(path, found)
        elif not comparisons and _is_permanent_column(path, payloads):
            cause = f"tests {format_path(path)} with `exists`, but a column of {found[0][0].table.name} always exists"
            yield _Mistake(path, f"{cause}, even if it is NULL", "use `eq: null` to test for NULL")


def _missing_path(path: JsonPath, payloads: Sequence[Payload]) -> _Mistake:
    table = next((each.table for each in payloads if corrections.find_correction(path, each.table)), None)
    is_certain = table is not None and corrections.is_wrapped(path)
    table = table or payloads[0].table
    if corrections.is_in_any_payload(path, table):
        topics = join_names([payload.topic for payload in payloads])
        return _Mistake(path, f"reads {format_path(path)}, which is not in {topics} events", "remove that test")
    cause = f"reads {format_path(path)}, {corrections.describe_missing(table)}"
    return _Mistake(path, cause, corrections.suggest_fix(path, table), is_certain)


def _wrong_value(path: JsonPath, found: Sequence[tuple[Payload, Value]]) -> _Mistake:
    payload, value = next((each for each in found if each[1].json_type != "null"), found[0])
    if value.choices:
        choices = dict.fromkeys(choice or "null" for _, each in found for choice in each.choices)
        cause = f"compares {format_path(path)} with a value that these events of {payload.table.name} never have"
        return _Mistake(path, cause, f"use one of {', '.join(choices)}")
    article = "an" if value.json_type == "object" else "a"
    cause = (
        f"compares {format_path(path)} with a value of the wrong type. It is {article} {value.json_type} in the "
        f"payloads of {payload.table.name}"
    )
    fix = _TYPE_FIXES.get(str(value.json_type), "compare one of its members instead")
    return _Mistake(path, cause, fix, corrections.is_wrapped(path))


def _is_permanent_column(path: JsonPath, payloads: Sequence[Payload]) -> bool:
    # Shape "supabase" has no current row in a delete event, so testing the primary key is a way to recognize deletes.
    is_key_test = any(path[-1:] == (name,) for payload in payloads for name in payload.table.capture.key)
    relevant = [payload for payload in payloads if is_key_test or payload.event != "deleted"] or payloads
    values = [payload.find(path) for payload in relevant]
    return all(value and value.column and value.presence == "always" for value in values)
