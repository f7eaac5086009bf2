"""Which topics belong to the relay, and which match a pattern."""

import re
from collections.abc import Collection, Iterable

# The function outbox.is_event_topic has the same rule.
_EVENT_TOPIC = re.compile(r"relay\.((backfill|destination|endpoint|entity|job|replay)\.|operation$)")
#: The events that exist; docs/operate/events.md describes them.
EVENT_TOPICS = (
    "relay.job.dead",
    "relay.job.delayed",
    "relay.job.recovered",
    "relay.destination.paused",
    "relay.destination.resumed",
    "relay.destination.failing",
    "relay.destination.recovered",
    "relay.entity.blocked",
    "relay.endpoint.failing",
    "relay.endpoint.recovered",
    "relay.endpoint.disabled",
    "relay.replay.finished",
    "relay.backfill.finished",
    "relay.operation",
)


def is_event_topic(topic: str) -> bool:
    """Whether a topic is reserved for events of the relay. A subscription to `*` does not include these."""
    return _EVENT_TOPIC.match(topic) is not None


def matches(patterns: Iterable[str], topic: str) -> bool:
    """Whether one of the patterns matches a topic, as those of a subscription do: a topic, `prefix.*` or `*`."""
    return any(
        not is_event_topic(topic) if each == "*" else topic.startswith(each[:-1]) if each[-1] == "*" else topic == each
        for each in patterns
    )


def find_uncovered(wanted: Iterable[str], patterns: Collection[str]) -> list[str]:
    """Returns the topics and patterns in `wanted` of which a subscription to `patterns` misses some jobs."""
    # `relay.*` has the relay's events, which `*` lacks.
    narrow = [each for each in patterns if each != "*"]
    return sorted({each for each in wanted if not matches(narrow if each == "relay.*" else patterns, each)})


def matching_patterns(topic: str) -> list[str]:
    """Returns every pattern that matches a topic which is not the relay's."""
    return [topic, "*", *(topic[: found.end()] + "*" for found in re.finditer(r"\.", topic))]
