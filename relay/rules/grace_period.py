"""How a stopping process counts signals, and divides the grace period that its platform gives it."""

from typing import NamedTuple

#: A signal within this many seconds of the first is the same one. GNU timeout signals its child, and then its group.
SAME_SIGNAL_S = 1.0
#: The grace period of Docker.
SHORTEST_GRACE_S = 10
#: A drain should outlast the longest attempt by so much, for its settle.
SETTLE_MARGIN_S = 5
_LONGEST_MARGIN_S = 10.0


class StopTimes(NamedTuple):
    """The seconds from the beginning of a stop until requests are cut off, and until outcomes are given up."""

    drain_s: float
    settle_s: float


def margin_s(grace_s: float) -> float:
    """The least part of the grace period that must follow the drain, for the last outcomes and for closing."""
    return min(_LONGEST_MARGIN_S, grace_s / 2)


def stop_times(grace_s: float, *, wanted_drain_s: float) -> StopTimes:
    """Gives the drain what it wants, as far as the margin allows. Half of the margin is kept for closing."""
    drain_s = min(wanted_drain_s, grace_s - margin_s(grace_s))
    return StopTimes(drain_s, grace_s - min(_LONGEST_MARGIN_S, grace_s - drain_s) / 2)
