"""Recognizes a relay event whose request cannot be built.

A release can add an event topic that an existing wildcard template cannot render. Such an event must not silence later
alerts, so it neither blocks its lane nor counts as a failure of its destination.
"""

from relay.model.delivery import FailureMode
from relay.rules.matching.topics import is_event_topic
from relay.rules.outcomes.categories import UNSENDABLE, categorize


def is_unbuildable_event(topic: str, error_class: str) -> bool:
    """Whether an attempt failed because the path, query, body or `when` of a relay event could not be evaluated."""
    return is_event_topic(topic) and categorize(FailureMode(error_class)) is UNSENDABLE
