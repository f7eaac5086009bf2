"""Which topics belong to the relay."""

import re

# The function outbox.is_event_topic has the same rule.
_EVENT_TOPIC = re.compile(r"relay\.((backfill|destination|endpoint|entity|job|replay)\.|operation$)")


def is_event_topic(topic: str) -> bool:
    """Whether a topic is reserved for events of the relay. A subscription to `*` does not include these."""
    return _EVENT_TOPIC.match(topic) is not None
