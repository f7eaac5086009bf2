"""What the oracle needs to judge a replay. It would excuse any order of replayed jobs, and any repetition."""

from collections.abc import Iterable
from dataclasses import replace

from tests.support.oracle import Request, duplicates


def as_ordered_requests(requests: Iterable[Request]) -> list[Request]:
    """The requests of one replay as ordinary ones: those of each lane from its first replayed job on.

    So a live job may arrive before all replayed jobs of its entity, or after them. Between them it is an inversion,
    since it has a higher id.
    """
    begun, found = set(), []
    for each in sorted(requests, key=lambda each: each.began_s):
        if each.is_redrive:
            begun.add(each.lane)
        if each.lane in begun:
            found.append(replace(each, is_redrive=False))
    return found


def duplicate_attempts(requests: Iterable[Request]) -> list[Request]:
    """The attempts of one replay that came again. What a killed replica had in flight arrives as another attempt."""
    return duplicates(replace(each, lane=each.source.headers["Relay-Attempt"], is_redrive=False) for each in requests)
