"""Finds periods when the machine was too busy for the accelerated clock.

Replica output is not used, so a relay bug cannot pass as a stall.
"""

import itertools
from collections.abc import Iterator

from tests.stress.accelerated_soak.recording import Recording
from tests.stress.accelerated_soak.script import MINUTE, SPEED


def find_stalls(recording: Recording) -> list[tuple[float, float]]:
    """Returns the periods in which the receivers or database stalled, or a replica mostly waited for a CPU."""
    joined = []
    for from_s, until_s in sorted(_moments(recording)):
        if joined and from_s <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(joined[-1][1], until_s)
        else:
            joined.append((from_s, until_s))
    return joined


def _moments(recording: Recording) -> Iterator[tuple[float, float]]:
    yield from ((each.at_s - each.for_s, each.at_s) for each in recording.read("stalls"))
    for one, two in itertools.pairwise(sorted(recording.read("processes"), key=lambda each: each.replica)):
        if one.replica != two.replica:
            # Startup takes minutes on this clock, and a replica's first reading includes all CPU waits since then.
            if SPEED * two.starved_s > MINUTE / 2:
                yield two.at_s - MINUTE, two.at_s
        elif SPEED * (two.starved_s - one.starved_s) > MINUTE / 2:
            yield one.at_s, two.at_s
