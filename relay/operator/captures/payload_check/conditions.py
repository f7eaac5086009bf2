"""Finds conditions in `filter` and `when` that have the same result for every row of a captured table.

A condition may be meant for another topic that the destination receives, and the payloads of those topics are unknown.
Such a condition is reported only if it drops every row of a table, or if its path evidently refers to a capture.

A filter that discards every job of a table that the destination names in `topics` is a fault.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from relay.model.destination import Destination
from relay.model.filter import Exists, JsonPath, Junction, OneOf, Predicate
from relay.operator.captures.payload_check import corrections
from relay.operator.captures.payload_check.evaluation import ValueTest, can_accept, can_match, path_tests
from relay.operator.captures.payload_check.payloads import Payload, Value
from relay.operator.captures.payload_check.subscriptions import Subscription, has_other_topics, is_table_pattern
from relay.operator.check_result import Level, Problem
from relay.rules.matching.json_path import format_path
from relay.text.counts import join_names

_TABLE_PATHS = (("schema",), ("table",))
_TYPE_FIXES = {
    "boolean": "use eq with true or false, without quotes",
    "number": "compare it with a number, without quotes",
    "string": "put the value in quotes",
    "timestamp": "use `eq: null` to test for NULL, or compare it with an ISO 8601 string",
    "array": "compare one of its items instead",
    "object": "compare one of its members instead",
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
    """A test of `path` that ignores the row's values.

    `is_certain` is false if another topic could explain the test. `may_be_harmless` is true if the test could be merely
    redundant, like a NULL test of a NOT NULL column.
    """

    path: JsonPath
    cause: str
    fix: str
    is_certain: bool = False
    may_be_harmless: bool = False


def check_filter(destination: Destination, subscriptions: Sequence[Subscription]) -> Iterator[Problem]:
    """Yields the problems with the destination's `filter`."""
    if destination.filter is None:
        return
    predicate = destination.filter.predicate
    is_shared = has_other_topics(destination, subscriptions) or _may_share_prefix(predicate, subscriptions)
    setting = _Setting("filter", predicate, "every job of {} is discarded", is_shared, is_strict=False)
    yield from _check(setting, [(each, each.payloads) for each in subscriptions])


def check_when(destination: Destination, subscriptions: Sequence[Subscription]) -> Iterator[Problem]:
    """Yields the warnings about the `when` conditions in the destination's `requests`."""
    for entry in destination.requests:
        if entry.when is None or entry.otherwise is None:
            continue
        loss = "every row of {} is sent as a DELETE" if entry.otherwise.method == "DELETE" else None
        is_shared = not any(is_table_pattern(entry.topic, each.table) for each in subscriptions)
        is_shared = is_shared and has_other_topics(destination, subscriptions)
        setting = _Setting(f"requests.{entry.topic}.when", entry.when.predicate, loss, is_shared, is_strict=True)
        yield from _check(setting, [(each, each.payloads_handled_by(entry)) for each in subscriptions])


def _may_share_prefix(predicate: Predicate, subscriptions: Sequence[Subscription]) -> bool:
    """Whether the filter seems to have one alternative for a capture, and another for topics with the same prefix.

    For example, `order.*` also matches an `order.paid` job that the application inserts.
    """
    has_wildcard = any(f"{each.table.capture.topic}.*" in each.destination.topics for each in subscriptions)
    if not (has_wildcard and isinstance(predicate, Junction) and predicate.kind == "any"):
        return False
    return any(corrections.is_wrapped(test.path) for test in path_tests(predicate))


def _check(setting: _Setting, received: Sequence[tuple[Subscription, Sequence[Payload]]]) -> Iterator[Problem]:
    """Yields the problems with one setting. `received` has the payloads that reach the setting from each table."""
    reported, everything = set[JsonPath](), list[Payload]()
    for subscription, table_payloads in received:
        payloads = [payload for payload in table_payloads if payload.root]
        everything += payloads
        if setting.loss and subscription.is_explicit and all(setting.rejects(payload) for payload in payloads):
            for mistake in _find_mistakes(setting, payloads):
                reported.add(mistake.path)
                fix = f"{mistake.fix}; {subscription.resync_advice}" if setting.is_strict else mistake.fix
                level: Level = "warning" if setting.is_strict else "fault"
                yield level, f"{setting.key} {mistake.cause}, so {setting.loss.format(subscription.table.name)}: {fix}"
    for mistake in _find_mistakes(setting, everything):
        is_explained = mistake.may_be_harmless or (setting.has_other_topics and not mistake.is_certain)
        if mistake.path not in reported and not is_explained:
            result = "that test has the same result for every row"
            yield "warning", f"{setting.key} {mistake.cause}, so {result}: {mistake.fix}"


def _find_mistakes(setting: _Setting, payloads: Sequence[Payload]) -> Iterator[_Mistake]:
    tests_by_path = defaultdict[JsonPath, list[Exists | ValueTest]](list)
    for test in path_tests(setting.predicate) if payloads else ():
        tests_by_path[test.path].append(test)
    for path, tests in tests_by_path.items():
        found = [(payload, value) for payload in payloads if (value := payload.find(path))]
        comparisons = [test for test in tests if not isinstance(test, Exists)]
        if path in _TABLE_PATHS and any(value.column is None for _, value in found):
            continue  # the purpose of such a test is to treat all rows of a table alike
        if not found:
            if not (comparisons and setting.is_strict):
                yield _missing_path(tests[0], payloads)
        # A condition may accept two types on purpose, for example while a column's type changes.
        elif comparisons and not any(can_accept(test, value) for test in comparisons for _, value in found):
            yield _wrong_value(comparisons[0], found)
        elif not comparisons and _is_permanent_column(path, payloads):
            cause = f"tests {format_path(path)} with `exists`, but a column of {found[0][0].table.name} always exists"
            yield _Mistake(path, f"{cause}, even if it is NULL", _null_test_fix(tests[0]))


def _null_test_fix(test: Exists | ValueTest) -> str:
    if isinstance(test, Exists) and test.wanted:
        return "replace `exists: true` with `eq: null`, and wrap that test in `not`"
    return "replace `exists: false` with `eq: null`"


def _missing_path(test: Exists | ValueTest, payloads: Sequence[Payload]) -> _Mistake:
    path = test.path
    table = next((each.table for each in payloads if corrections.find_correction(path, each.table)), None)
    is_certain = table is not None and corrections.is_wrapped(path)
    table = table or payloads[0].table
    if corrections.is_in_any_payload(path, table):
        topics = join_names([payload.topic for payload in payloads])
        return _Mistake(path, f"reads {format_path(path)}, which is not in {topics} events", "remove that test")
    fix = corrections.suggest_fix(path, table)
    # With only the path corrected, `exists` would be the next mistake, and could then delete every document.
    if isinstance(test, Exists) and corrections.find_column(path, table) and path[:1] != ("old",):
        fix += f"; also {_null_test_fix(test)}, because a column exists even if it is NULL"
    return _Mistake(path, f"reads {format_path(path)}, {corrections.describe_missing(table)}", fix, is_certain)


def _wrong_value(test: ValueTest, found: Sequence[tuple[Payload, Value]]) -> _Mistake:
    payload, value = next((each for each in found if each[1].kind != "null"), found[0])
    path, compares = test.path, f"compares {format_path(test.path)} with"
    if isinstance(test, OneOf) and test.others == {None} and not test.numbers:
        cause = f"{compares} null, but it is never NULL in {payload.table.name}"
        return _Mistake(path, cause, "compare it with a value", may_be_harmless=True)
    if value.choices:
        choices = dict.fromkeys(choice or "null" for _, each in found for choice in each.choices)
        cause = f"{compares} a value that it never has in these events of {payload.table.name}"
        return _Mistake(path, cause, f"use one of {join_names(list(choices), 50)}", corrections.is_wrapped(path))
    article = "an" if value.kind in ("object", "array") else "a"
    cause = (
        f"{compares} a value of the wrong type. It is {article} {value.kind} in the payloads of {payload.table.name}"
    )
    return _Mistake(path, cause, _TYPE_FIXES[str(value.kind)], corrections.is_wrapped(path))


def _is_permanent_column(path: JsonPath, payloads: Sequence[Payload]) -> bool:
    values = [payload.find(path) for payload in payloads]
    return all(value and value.column and value.presence == "always" for value in values)
