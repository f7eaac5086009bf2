"""What the receiver's arrivals say about the limits."""

from bisect import bisect_left
from collections.abc import Sequence

from tests.support.receiver import Arrival


def max_in_window(starts_s: Sequence[float], seconds: float) -> int:
    """The most starts in any window of this length."""
    ordered = sorted(starts_s)
    return max((bisect_left(ordered, start_s + seconds) - n for n, start_s in enumerate(ordered)), default=0)


def rate_ratio(starts_s: Sequence[float], phase: tuple[float, float], rate_per_s: float) -> float:
    """The starts in a phase, divided by what the rate allows."""
    began_s, ended_s = phase
    return sum(began_s <= each < ended_s for each in starts_s) / (rate_per_s * (ended_s - began_s))


def peak_in_flight(arrivals: Sequence[Arrival]) -> int:
    """The most requests that were open at once."""
    changes = [(each.started, 1) for each in arrivals] + [(each.ended or each.started, -1) for each in arrivals]
    most = now = 0
    for _, change in sorted(changes):
        now += change
        most = max(most, now)
    return most
