"""Checks the `when` conditions of request templates against the payloads that a captured table can produce."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from decimal import Decimal

from relay.model.captures import EVENTS, CaptureDefinition
from relay.model.destination import Destination
from relay.model.filter import Comparison, JsonPath, Junction, OneOf, Predicate, Prefix
from relay.operator.check_result import CheckResult
from relay.rules.matching.json_path import format_path
from relay.rules.matching.topics import matches
from relay.rules.requests.method_and_path import find_template
from relay.text.escaping import printable

#: Maps each column name to its JSON type, or to None if the type is unknown.
Columns = Mapping[str, str | None]
_Test = OneOf | Comparison | Prefix

_MISSING = "missing"
_ROW_PATHS: dict[str, JsonPath] = {"change": ("row",), "supabase": ("record",)}
# to_jsonb encodes these numeric values as JSON strings.
_NOT_FINITE = frozenset({"NaN", "Infinity", "-Infinity"})
_TYPE_FIXES = {
    "boolean": "use eq with true or false, without quotes",
    "number": "compare it with a number, without quotes",
    "string": "put the value in quotes",
}


def mismatched_conditions(
    destination: Destination, capture: CaptureDefinition, columns: Columns
) -> Iterator[CheckResult]:
    """Warns if `when` compares a path that the table's payloads never contain, or a value of the wrong type."""
    if destination.filter is not None:  # The filter may discard this table's events before `when` is evaluated.
        return
    # Skip deletes if the capture's shape is "row": their payload is empty, as check_deleted_row_conditions reports.
    topics = [f"{capture.topic}.{event}" for event in EVENTS if (capture.shape, event) != ("row", "deleted")]
    templates = [find_template(destination.requests, topic) for topic in topics if matches(destination.topics, topic)]
    for key, when in {template.topic: template.when for template in templates if template.when}.items():
        for problem in _problems(when.predicate, capture, columns):
            message = f"destinations.{destination.name}.requests.{key}.when {problem}"
            yield CheckResult("configuration", "warning", printable(message))


def _problems(predicate: Predicate, capture: CaptureDefinition, columns: Columns) -> Iterator[str]:
    layout, by_path = _layout(capture, columns), defaultdict[JsonPath, list[_Test]](list)
    for test in _tests(predicate):
        by_path[test.path].append(test)
    for path, tests in by_path.items():
        json_type = _type_at(path, layout)
        if json_type == _MISSING:
            yield (
                f"reads {format_path(path)}, which is not in the payloads of {capture.table} (shape "
                f'"{capture.shape}"), so these jobs become dead letters: {_path_fix(path, capture, layout)}'
            )
        # A condition may accept two types on purpose, for example while a column's type changes.
        elif json_type and not any(_accepts(test, json_type) for test in tests):
            yield (
                f"compares {format_path(path)} with a value of the wrong type. It is a {json_type} in the payloads of "
                f"{capture.table}, so the comparison never matches: {_TYPE_FIXES[json_type]}"
            )


def _tests(predicate: Predicate) -> Iterator[_Test]:
    """Yields the predicate's value comparisons. `exists` tests are skipped, because they are valid for any path."""
    if isinstance(predicate, Junction):
        for part in predicate.parts:
            yield from _tests(part)
    elif isinstance(predicate, _Test):
        yield predicate


def _layout(capture: CaptureDefinition, columns: Columns) -> object:
    """Returns the structure of the payloads: every key that schema/capture.sql can emit, with its JSON type."""
    types = {**columns, **{name: "string" for name in capture.as_text or () if columns.get(name) == "number"}}
    row = {name: json_type for name, json_type in types.items() if capture.columns is None or name in capture.columns}
    key = {name: types.get(name) for name in capture.key}
    source = {"schema": "string", "table": "string"}
    return {
        "row": row,
        "key": key,
        "change": {**source, "op": "string", "key": key, "row": row, "old": row},
        "supabase": {**source, "type": "string", "record": row, "old_record": row},
    }.get(capture.shape)


def _type_at(path: JsonPath, layout: object) -> str | None:
    for step in path:
        if layout is None:
            return None
        layout = layout.get(step, _MISSING) if isinstance(layout, dict) else _MISSING
    return layout if isinstance(layout, str) else None


def _path_fix(path: JsonPath, capture: CaptureDefinition, layout: object) -> str:
    is_wrapped = len(path) > 1 and path[:1] in _ROW_PATHS.values()
    suggested_path = (*_ROW_PATHS.get(capture.shape, ()), *(path[1:] if is_wrapped else path))
    if _type_at(suggested_path, layout) == _MISSING:
        return "correct the path, or include the column in the capture"
    return f"use {format_path(suggested_path)}" + ("" if is_wrapped else ', or capture the table with shape "row"')


def _accepts(test: _Test, json_type: str) -> bool:
    """Whether the test can match a value of `json_type`. Numeric strings are also compared as numbers."""
    values: list[object]
    if isinstance(test, OneOf):
        values = [*test.numbers, *(test.others - {None})]
    else:
        values = [test.start if isinstance(test, Prefix) else test.bound]
    if json_type == "number":
        return not values or any(isinstance(value, Decimal) or value in _NOT_FINITE for value in values)
    return not values or any(isinstance(value, bool) == (json_type == "boolean") for value in values)
