"""Checks for settings that are valid, but silently do something else than was meant."""

from collections.abc import Iterator, Sequence

from relay.model.captures import EVENTS, CaptureDefinition
from relay.model.destination import Destination
from relay.operator.check_result import CheckResult
from relay.rules.matching.filters import may_pass
from relay.rules.matching.topics import EVENT_TOPICS, matches
from relay.rules.requests.body_syntax import double_braced_fields, payload_fields
from relay.rules.requests.method_and_path import field_names, find_template
from relay.text.counts import join_names
from relay.text.escaping import printable

# The keys of an event whose values differ from event to event (schema/events.sql).
_VARYING = frozenset({"timestamp", "destination", "data"})


def check_filtered_events(each: Destination) -> Iterator[CheckResult]:
    """Warns if a destination subscribes to events about the relay, and its filter can pass none of them."""
    topics = [topic for topic in EVENT_TOPICS if matches(each.topics, topic)]
    if each.filter is None or not topics:
        return
    if not any(may_pass(each.filter, {"type": topic, "version": 1}, _VARYING) for topic in topics):
        sentence = (
            f"destinations.{each.name}.filter discards every relay event that {each.name} subscribes to, such as "
            f'{topics[0]}: change the filter to accept a `type` with the prefix "relay.", or send these events to '
            "another destination"
        )
        yield CheckResult("configuration", "warning", sentence)


def check_filtered_deletes(each: Destination) -> Iterator[CheckResult]:
    """Warns if a destination that keeps a copy of rows discards the changes that should remove a row from the copy."""
    if each.filter is not None and any(form.may_delete for form in each.requests):
        sentence = (
            f"destinations.{each.name}.filter discards jobs, but {each.name} sends DELETE requests, so a row that "
            "stops matching the filter stays at the receiver: move the condition to `when` in the requests entry, "
            "and set `otherwise` to the DELETE"
        )
        yield CheckResult("configuration", "warning", sentence)


def check_delete_paths(each: Destination) -> Iterator[CheckResult]:
    """Warns of a DELETE whose path, query and body template identify no document. In `otherwise`, it is an error."""
    for form in each.requests:
        has_target = form.path.startswith("/") or field_names(form.path) or (form.body and form.body.text)
        if form.method == "DELETE" and not has_target:
            sentence = (
                f"destinations.{each.name}.requests.{form.topic} has no path and does not inherit one, so this DELETE "
                'could delete the whole collection: set path, such as "/{entity_id}"'
            )
            yield CheckResult("configuration", "warning", sentence)


def check_deleted_row_conditions(each: Destination, captures: Sequence[CaptureDefinition]) -> Iterator[CheckResult]:
    """Warns if `when` applies to a deleted row, whose event has the row's last values or an empty payload."""
    for capture in captures:
        topic = f"{capture.topic}.deleted"
        form = find_template(each.requests, topic)
        if form.when is None or not matches(each.topics, topic):
            continue
        if capture.shape == "row":
            result = "whose payload is empty, so every delete becomes a dead letter"
        elif form.may_delete and form.topic != topic:
            result = "so a deleted row can stay at the receiver"
        else:
            continue
        sentence = (
            f"destinations.{each.name}.requests.{form.topic}.when applies to {topic}, {result}: give that topic its "
            "own entry without `when`"
        )
        yield CheckResult("configuration", "warning", sentence)


def check_unused_requests(each: Destination, captures: Sequence[CaptureDefinition]) -> Iterator[CheckResult]:
    """Warns of an entry of `requests` that looks like a topic of a captured table, but is none."""
    captured = [f"{capture.topic}.{event}" for capture in captures for event in EVENTS]
    named = {form.topic for form in each.requests}
    for capture in captures:
        prefix = f"{capture.topic}."
        # If each topic has an entry of its own, a further one is meant for other jobs.
        unnamed = [prefix + event for event in EVENTS if prefix + event not in named]
        unnamed = [topic for topic in unnamed if matches(each.topics, topic)]
        for entry in sorted(named):
            if unnamed and entry.startswith(prefix) and not any(matches([entry], topic) for topic in captured):
                sent = join_names([f"{topic} as {find_template(each.requests, topic).method}" for topic in unnamed])
                sentence = (
                    f"destinations.{each.name}.requests.{entry} matches no topic of the captured table "
                    f"{capture.table}, so it sends {sent}: correct the entry's topic"
                )
                yield CheckResult("configuration", "warning", sentence)


def check_doubled_braces(each: Destination) -> Iterator[CheckResult]:
    """Warns of a field in the form of Jinja or Handlebars."""
    for key, form in (branch for entry in each.requests for branch in entry.branches.items()):
        if form.body and (names := double_braced_fields(form.body)):
            field = f"{{{printable(names[0])}}}"
            sentence = (
                f"destinations.{each.name}.requests.{key}.body has {{{field}}}, which sends the text {field}: "
                "write single braces to send the value"
            )
            yield CheckResult("configuration", "warning", sentence)


def check_deleted_row_bodies(each: Destination, captures: Sequence[CaptureDefinition]) -> Iterator[CheckResult]:
    """Warns if a body reads the payload of a deleted row, which is empty in the shape `row`."""
    for capture in captures:
        topic = f"{capture.topic}.deleted"
        form = find_template(each.requests, topic)
        fields = payload_fields(form.body) if form.body else []
        if fields and capture.shape == "row" and matches(each.topics, topic):
            sentence = (
                f"destinations.{each.name}.requests.{form.topic}.body uses {{{printable(fields[0])}}}, but the table "
                f'{capture.table} is captured with shape "row", so {topic} has an empty payload: give that topic an '
                'entry that does not read the payload, or use shape "change"'
            )
            yield CheckResult("configuration", "warning", sentence)
