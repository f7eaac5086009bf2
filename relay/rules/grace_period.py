"""How a stopping process counts signals, and divides the grace period that its platform gives it."""

from typing import NamedTuple

#: A signal within this many seconds of the first is the same one. GNU timeout signals its child, and then its group.
SIGNAL_DEBOUNCE_S = 1.0
#: The grace period of Docker.
MIN_GRACE_S = 10
#: A drain should outlast the longest attempt by so much, for its settle.
SETTLE_MARGIN_S = 5
_LONGEST_MARGIN_S = 10.0


class ShutdownDeadlines(NamedTuple):
    """The seconds from the beginning of a stop until requests are cut off, and until outcomes are given up."""

    drain_s: float
    settle_s: float


def margin_s(grace_s: float) -> float:
    """The least part of the grace period that must follow the drain, for the last outcomes and for closing."""
    return min(_LONGEST_MARGIN_S, grace_s / 2)


def shutdown_deadlines(grace_s: float, *, wanted_drain_s: float) -> ShutdownDeadlines:
    """Gives the drain what it wants, as far as the margin allows. Half of the margin is kept for closing."""
    drain_s = min(wanted_drain_s, grace_s - margin_s(grace_s))
    return ShutdownDeadlines(drain_s, grace_s - min(_LONGEST_MARGIN_S, grace_s - drain_s) / 2)
