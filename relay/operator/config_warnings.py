"""Checks for destination settings that a replica accepts, but that keep jobs from being sent as written."""

from collections.abc import Iterator

from relay.model.destination import Destination
from relay.operator.check_result import CheckResult
from relay.rules.matching.filters import may_pass
from relay.rules.matching.topics import EVENT_TOPICS, matches
from relay.rules.requests.body_syntax import double_braced_fields, has_unquoted_summary
from relay.rules.requests.method_and_path import NO_TARGET_REASON
from relay.text.escaping import printable

# The payload keys of relay events whose values cannot be known in advance (schema/events.sql).
_VARIABLE_EVENT_KEYS = frozenset({"timestamp", "destination", "data"})


def check_filtered_events(destination: Destination) -> Iterator[CheckResult]:
    """Fails if a destination subscribes to relay events, but its filter rejects all of them."""
    topics = [topic for topic in EVENT_TOPICS if matches(destination.topics, topic)]
    if destination.filter is None or not topics:
        return
    if not any(may_pass(destination.filter, {"type": topic, "version": 1}, _VARIABLE_EVENT_KEYS) for topic in topics):
        message = (
            f"destinations.{destination.name}.filter discards every relay event that {destination.name} "
            f'subscribes to, such as {topics[0]}: change the filter to accept a `type` with the prefix "relay.", '
            "or send these events to another destination"
        )
        yield CheckResult("configuration", "fault", message)


def check_delete_paths(destination: Destination) -> Iterator[CheckResult]:
    """Fails if a DELETE request identifies no resource in its path, query or body template."""
    for key, template in (branch for entry in destination.requests for branch in entry.branches.items()):
        if template.lacks_target:
            message = (
                f"destinations.{destination.name}.requests.{key} is never sent, and its jobs become dead letters: "
                f"{NO_TARGET_REASON}"
            )
            yield CheckResult("configuration", "fault", message)


def check_doubled_braces(destination: Destination) -> Iterator[CheckResult]:
    """Warns if a body template uses Jinja or Handlebars syntax, `{{field}}`, instead of single braces."""
    for key, template in (branch for entry in destination.requests for branch in entry.branches.items()):
        if template.body and (names := double_braced_fields(template.body)):
            field = f"{{{printable(names[0])}}}"
            message = (
                f"destinations.{destination.name}.requests.{key}.body has {{{field}}}, which sends the text {field}: "
                "write single braces to send the value"
            )
            yield CheckResult("configuration", "warning", message)


def check_unquoted_summary(destination: Destination) -> Iterator[CheckResult]:
    """Warns if a body template has `{summary}` without quotes. The parser rejects all other unquoted fields."""
    for key, template in (branch for entry in destination.requests for branch in entry.branches.items()):
        if template.body and has_unquoted_summary(template.body):
            message = (
                f'destinations.{destination.name}.requests.{key}.body sends the object {{"summary":null}}, because '
                'YAML reads {summary} as a mapping: write "{summary}" with the quotes to send the summary'
            )
            yield CheckResult("configuration", "warning", message)
