"""How each kind of deployment step changes a destination's subscription. Only `relay sync` removes a topic."""

import hashlib
from collections.abc import Collection, Sequence

from relay.model.destination import Destination
from relay.model.subscription import Subscription
from relay.rules.matching.topics import find_uncovered


def after_sync(before: Subscription, configured: Sequence[str], kept: Collection[str] = ()) -> Subscription:
    """Returns the subscription after `relay sync`: the `configured` topics, and any that it has to keep."""
    topics = (*configured, *(topic for topic in before.topics if topic in kept and topic not in configured))
    return Subscription(
        topics, before.removed.union(before.topics).difference(topics), frozenset(topics).difference(configured)
    )


def after_migrate(before: Subscription, configured: Sequence[str]) -> Subscription:
    """Returns the subscription after a start with `--migrate`, which also restores topics that a sync removed.

    A start without topics omits none, so that the backlog waits for the sync that drains the destination.
    """
    return after_sync(before, configured, kept=before.topics) if configured else before._replace(omitted=frozenset())


def find_additions(before: Subscription, configured: Sequence[str]) -> list[str]:
    """Returns the topics that any other start or a reload adds."""
    return [topic for topic in configured if topic not in before.topics and topic not in before.removed]


def after_adding(before: Subscription, topics: Sequence[str]) -> Subscription:
    """Returns the subscription after a start or reload adds `topics`. They count as omitted until a sync lists them."""
    return before._replace(topics=(*before.topics, *topics), omitted=before.omitted.union(topics))


def are_disjoint(first: Collection[str], second: Collection[str]) -> bool:
    """Whether both lists have patterns, but no topic matches both."""
    return bool(first and second) and all(
        set(find_uncovered(one, other)) == set(one) for one, other in ((first, second), (second, first))
    )


def hash_url(destination: Destination) -> str:
    """Returns 16 bits of a hash of the URL. A URL can contain a secret, which a longer fast hash could confirm."""
    return hashlib.sha256(f"{destination.name} {destination.url}".encode()).hexdigest()[:4]
