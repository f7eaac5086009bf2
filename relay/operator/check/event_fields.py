"""Finds `requests` templates that require a field that is missing from a relay event that the destination receives.

Relay events are the jobs that the relay itself emits, such as `relay.job.dead`. A destination's `filter` or an entry's
`when` can prevent an event from reaching a template, so both are evaluated on the examples in
`relay.config.event_examples`:

- If no event of a topic has the field, that is reported unless the conditions exclude the whole topic. It is a fault if
  no event of the topic can be sent, or if the request can be built for no event.
- If only some events lack the field, a warning appears if an example without the field satisfies the conditions.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from relay.config.event_examples import ExampleEvent, example_events
from relay.model.body import BodyField
from relay.model.destination import Destination, RequestTemplate
from relay.model.endpoints import is_endpoint
from relay.model.filter import Condition, Contains, Exists, JsonPath, Junction, OneOf, Predicate, Prefix
from relay.operator.check_result import CheckResult
from relay.rules.matching.filters import matches_predicate, missing_paths, possible_results
from relay.rules.matching.json_path import format_path
from relay.rules.matching.topics import EVENT_TOPICS, matches
from relay.rules.requests.coverage import find_unsendable
from relay.rules.requests.method_and_path import PING_TOPIC, field_names, find_template, path_values
from relay.text.counts import join_names
from relay.text.escaping import printable

_Setting = Literal["path", "query", "body", "when"]
_FIXES: Mapping[_Setting, str] = {
    "path": "remove the field",
    "query": "remove the field",
    "body": "correct the field or give it a default",
    "when": "correct the path or test it only with `exists`",
}
_FIXED_VALUES = (("type",), ("version",))


class _RequiredField(NamedTuple):
    """A template field that has no default.

    `key` identifies the request under `requests`, and `setting` is the part of the request that uses the field. `path`
    is the JSON path of a payload field, and None for other fields.
    """

    key: str
    setting: _Setting
    name: str
    path: JsonPath | None = None

    def is_missing_from(self, event: ExampleEvent) -> bool:
        if self.path is not None:
            return matches_predicate(Exists(self.path, wanted=False), event.payload)
        # "any" is a dummy database name, because the {database} field is validated elsewhere. A field that
        # `path_values` does not return is never missing, because every job has it.
        return path_values(event, "any").get(self.name.removesuffix("_sha256"), "") is None

    @property
    def text(self) -> str:
        return self.name if self.setting == "when" else f"{{{self.name}}}"


def check_event_fields(destination: Destination) -> Iterator[CheckResult]:
    """Yields a result for each required field that may be missing from a relay event sent to this destination."""
    if not destination.requests:
        return
    conditions = (destination.filter.predicate,) if destination.filter else ()
    affected = defaultdict[tuple[str, _RequiredField], dict[str, bool]](dict)
    can_build: dict[tuple[str, str], bool] = {}
    for topic in (each for each in EVENT_TOPICS if matches(destination.topics, each)):
        entry, examples = find_template(destination.requests, topic), list(example_events(topic))
        missing = _missing_fields(entry, examples, conditions)
        for field, is_always_missing in missing.items():
            affected[entry.topic, field][topic] = is_always_missing
        for key, _, condition in _branches(entry, conditions):
            if any(_can_match(condition, example) for example in examples):
                can_build[key, topic] = not any(is_always for field, is_always in missing.items() if field.key == key)
    unsendable = find_unsendable(can_build)
    for (pattern, field), topics in affected.items():
        names = [topic if is_always else f"some {topic}" for topic, is_always in topics.items()]
        alternative = ", or add a separate entry for each of these topics" if pattern.endswith("*") else ""
        message = (
            f"destinations.{destination.name}.requests.{field.key}.{field.setting} requires {field.text}, which is "
            f"missing from {join_names(names, limit=len(EVENT_TOPICS))} events, so they become dead letters: "
            f"{_FIXES[field.setting]}{alternative} (docs/operate/events.md)"
        )
        is_fault = any(
            is_always and (field.setting == "when" or (field.key, topic) in unsendable)
            for topic, is_always in topics.items()
        )
        yield CheckResult("configuration", "fault" if is_fault else "warning", printable(message))
    yield from _check_ping_fields(destination.name, find_template(destination.requests, PING_TOPIC))


def _check_ping_fields(name: str, entry: RequestTemplate) -> Iterator[CheckResult]:
    """Yields a fault for each payload field that the ping request requires but a test delivery lacks.

    A required entity key or tenant needs no result, because `cross_checks` rejects it.
    """
    ping = ExampleEvent({"type": PING_TOPIC, "destination": name})
    for field in dict.fromkeys(_required_fields(PING_TOPIC, entry)):
        if field.is_missing_from(ping):
            message = (
                f"destinations.{name}.requests.{PING_TOPIC}.body requires {field.text}, but a test delivery has only "
                f"{{$.type}} and {{$.destination}}, so `relay ping` fails: {_FIXES['body']}"
            )
            yield CheckResult("configuration", "fault", printable(message))


def _missing_fields(
    entry: RequestTemplate, examples: list[ExampleEvent], conditions: tuple[Predicate, ...]
) -> dict[_RequiredField, bool]:
    """Returns the required fields that events can lack. The value is True if all events lack the field, else False."""
    missing = {}
    for field, condition in _fields_with_conditions(entry, examples, conditions):
        lacking = [example for example in examples if field.is_missing_from(example)]
        if len(lacking) == len(examples):
            if any(_can_match(condition, example) for example in examples):
                missing[field] = True
        elif any(matches_predicate(condition, example.payload) for example in lacking):
            missing[field] = False
    return missing


def _fields_with_conditions(
    entry: RequestTemplate, examples: list[ExampleEvent], conditions: tuple[Predicate, ...]
) -> Iterator[tuple[_RequiredField, Predicate]]:
    """Yields each required field of an entry, with the condition under which an event needs the field."""
    if entry.when:
        for path in (path for example in examples for path in missing_paths(entry.when.predicate, example.payload)):
            yield _RequiredField(entry.topic, "when", format_path(path), path), Junction("all", conditions)
    for key, template, condition in _branches(entry, conditions):
        yield from ((field, condition) for field in _required_fields(key, template))


def _branches(
    entry: RequestTemplate, conditions: tuple[Predicate, ...]
) -> Iterator[tuple[str, RequestTemplate, Predicate]]:
    """Yields the key and template of each of the entry's requests, with the condition under which it is sent."""
    extra = [(entry.when.predicate,), (Junction("not", (entry.when.predicate,)),)] if entry.when else [()]
    for (key, template), branch in zip(entry.branches.items(), extra, strict=True):
        yield key, template, Junction("all", (*conditions, *branch))


def _required_fields(key: str, template: RequestTemplate) -> Iterator[_RequiredField]:
    path, _, query = template.path.partition("?")
    yield from (_RequiredField(key, "path", name) for name in field_names(path))
    yield from (_RequiredField(key, "query", name) for name in field_names(query))
    for part in template.body.parts if template.body else ():
        if isinstance(part, BodyField) and part.default is None:
            yield _RequiredField(key, "body", part.name, part.path)


def _can_match(predicate: Predicate, event: ExampleEvent) -> bool:
    """Whether the predicate could match an event that has the example's fields, whatever their values are."""

    def results_of(test: Condition) -> set[bool]:
        return {True, False} if _depends_on_values(test, event) else {matches_predicate(test, event.payload)}

    return True in possible_results(predicate, results_of)


def _depends_on_values(test: Condition, event: ExampleEvent) -> bool:
    match test:
        case Exists() | Contains():
            return False
        case Prefix(("destination",), start) if is_endpoint(start):
            # Only the relay.endpoint.* events are about endpoints.
            return is_endpoint(event.payload["destination"] or "") and start != "ep."
        case OneOf(_, numbers, others) if not numbers and others == {None}:
            return False  # the examples cover every field that can be null
    is_null = matches_predicate(OneOf(test.path, frozenset(), frozenset({None})), event.payload)
    is_present = matches_predicate(Exists(test.path, wanted=True), event.payload)
    return is_present and not is_null and test.path not in _FIXED_VALUES
