"""Adapts replayed requests for the shared oracle, which otherwise exempts them from ordering and duplicate checks."""

from collections.abc import Iterable
from dataclasses import replace

from tests.support.oracle import Request, duplicates


def as_ordered_requests(requests: Iterable[Request]) -> list[Request]:
    """Returns each lane's requests from its first replayed job onward, marked as ordinary requests.

    A live job may therefore arrive before or after all replayed jobs of its entity. If it arrives between them, the
    oracle reports an inversion, because the live job has a higher position.
    """
    begun, found = set(), []
    for each in sorted(requests, key=lambda each: each.began_s):
        if each.is_redrive:
            begun.add(each.lane)
        if each.lane in begun:
            found.append(replace(each, is_redrive=False))
    return found


def duplicate_attempts(requests: Iterable[Request]) -> list[Request]:
    """Returns requests that repeat an accepted attempt. A job resent after a replica kill has a new attempt number."""
    # A live job that follows a replayed job is sent again, and its attempt numbers then restart.
    return duplicates(
        replace(each, lane=f"{each.is_redrive} {each.source.headers['Relay-Attempt']}", is_redrive=False)
        for each in requests
    )
