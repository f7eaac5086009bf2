"""Detects that the request for one of the relay's own events (such as `relay.job.dead`) could not be built.

A new release can add an event topic that an existing wildcard template cannot render. Such an event must not suppress
later alerts, so it neither blocks the events queued behind it nor counts as a failure of its destination.
"""

from relay.model.delivery import FailureMode
from relay.rules.matching.topics import is_event_topic
from relay.rules.outcomes.categories import UNSENDABLE, categorize


def is_unbuildable_event(topic: str, error_class: str) -> bool:
    """Whether an attempt failed because the path, query, body or `when` of a relay event could not be evaluated."""
    return is_event_topic(topic) and categorize(FailureMode(error_class)) is UNSENDABLE
