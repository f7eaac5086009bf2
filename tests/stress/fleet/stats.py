"""Computes request rates and concurrency from the receiver's log, for checking fleet-wide limits."""

from bisect import bisect_left
from collections.abc import Sequence

from tests.support.receiver import Arrival


def max_in_window(starts_s: Sequence[float], seconds: float) -> int:
    """Returns the maximum number of requests that started within any window of `seconds`."""
    ordered = sorted(starts_s)
    return max((bisect_left(ordered, start_s + seconds) - n for n, start_s in enumerate(ordered)), default=0)


def rate_ratio(starts_s: Sequence[float], phase: tuple[float, float], rate_per_s: float) -> float:
    """Returns the number of requests that started during `phase`, divided by the number that `rate_per_s` allows."""
    began_s, ended_s = phase
    return sum(began_s <= each < ended_s for each in starts_s) / (rate_per_s * (ended_s - began_s))


def peak_in_flight(arrivals: Sequence[Arrival]) -> int:
    """Returns the maximum number of concurrent requests."""
    changes = [(each.started, 1) for each in arrivals] + [(each.ended or each.started, -1) for each in arrivals]
    most = now = 0
    for _, change in sorted(changes):
        now += change
        most = max(most, now)
    return most
