"""Warns if a `requests` template requires a field that is missing from a relay event that the destination receives.

Relay events are the jobs that the relay itself emits, such as `relay.job.dead`. A destination's `filter` or an entry's
`when` can prevent an event from reaching a template, so both are evaluated on the examples in
`relay.config.event_examples`:

- If no event of a topic has the field, the warning appears unless the conditions exclude the whole topic.
- If only some events lack the field, the warning appears if an example without the field satisfies the conditions.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from relay.config.destinations import DestinationSettings
from relay.config.event_examples import ExampleEvent, example_events
from relay.config.resolve import resolve_requests
from relay.model.body import BodyField
from relay.model.destination import RequestTemplate
from relay.model.endpoints import is_endpoint
from relay.model.filter import Condition, Contains, Exists, JsonPath, Junction, OneOf, Predicate, Prefix
from relay.rules.matching.filters import matches_predicate, missing_paths, possible_results
from relay.rules.matching.json_path import format_path
from relay.rules.matching.topics import EVENT_TOPICS, matches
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


def missing_event_fields(name: str, settings: DestinationSettings) -> Iterator[str]:
    """Yields a warning for each required field that may be missing from a relay event sent to this destination."""
    templates = resolve_requests(settings)
    if not templates:
        return
    conditions = (settings.filter.predicate,) if settings.filter else ()
    affected = defaultdict[tuple[str, _RequiredField], list[str]](list)
    for topic in EVENT_TOPICS:
        if matches(settings.topics, topic):
            entry = find_template(templates, topic)
            for field, is_always_missing in _missing_fields(entry, list(example_events(topic)), conditions).items():
                affected[entry.topic, field].append(topic if is_always_missing else f"some {topic}")
    for (pattern, field), topics in affected.items():
        alternative = ", or add a separate entry for each of these topics" if pattern.endswith("*") else ""
        yield printable(
            f"destinations.{name}.requests.{field.key}.{field.setting} requires {field.text}, which is missing from "
            f"{join_names(topics, limit=len(EVENT_TOPICS))} events, so they become dead letters: "
            f"{_FIXES[field.setting]}{alternative} (docs/operate/events.md)"
        )
    yield from _missing_ping_fields(name, find_template(templates, PING_TOPIC))


def _missing_ping_fields(name: str, entry: RequestTemplate) -> Iterator[str]:
    """Yields a warning for each payload field that the ping request requires but a test delivery lacks.

    A required entity key or tenant needs no warning, because `cross_checks` rejects it.
    """
    ping = ExampleEvent({"type": PING_TOPIC, "destination": name})
    for field in dict.fromkeys(_required_fields(PING_TOPIC, entry)):
        if field.is_missing_from(ping):
            yield printable(
                f"destinations.{name}.requests.{PING_TOPIC}.body requires {field.text}, but a test delivery has only "
                f"{{$.type}} and {{$.destination}}, so `relay ping` fails: {_FIXES['body']}"
            )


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
    branches = [conditions]
    if entry.when:
        when = entry.when.predicate
        for path in (path for example in examples for path in missing_paths(when, example.payload)):
            yield _RequiredField(entry.topic, "when", format_path(path), path), Junction("all", conditions)
        branches = [(*conditions, when), (*conditions, Junction("not", (when,)))]
    for (key, template), branch in zip(entry.branches.items(), branches, strict=True):
        yield from ((field, Junction("all", branch)) for field in _required_fields(key, template))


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
