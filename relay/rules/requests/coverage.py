"""Decides whether a request that cannot be built is certain to cause dead letters."""

from collections.abc import Mapping


def find_unsendable(can_build: Mapping[tuple[str, str], bool]) -> set[tuple[str, str]]:
    """Returns the pairs whose topic has no working request, or whose request works for no topic.

    `can_build` has an item for each (request, topic) pair that a job may cause. Any other failing pair is left out: a
    `when` condition may never select that request for that topic.
    """
    working = [pair for pair, works in can_build.items() if works]
    requests, topics = {request for request, _ in working}, {topic for _, topic in working}
    return {(request, topic) for request, topic in can_build if request not in requests or topic not in topics}
