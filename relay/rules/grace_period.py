"""Timing for a graceful shutdown: debounces signals, and divides the platform's grace period into phases."""

from typing import NamedTuple

#: A signal within this many seconds of the first is ignored as a duplicate. GNU `timeout` signals both its child and
#: its process group.
SIGNAL_DEBOUNCE_S = 1.0
#: The shortest supported grace period, which is Docker's default.
MIN_GRACE_S = 10
#: The drain timeout should exceed the longest request timeout by this much, to leave time to record the outcome.
SETTLE_MARGIN_S = 5
_MAX_MARGIN_S = 10.0


class ShutdownDeadlines(NamedTuple):
    """Seconds from the start of shutdown until requests are aborted, and until unsaved outcomes are abandoned."""

    drain_s: float
    settle_s: float


def margin_s(grace_s: float) -> float:
    """Returns the time reserved after draining requests, for saving the last outcomes and closing connections."""
    return min(_MAX_MARGIN_S, grace_s / 2)


def shutdown_deadlines(grace_s: float, *, wanted_drain_s: float) -> ShutdownDeadlines:
    """Divides the grace period into draining requests, saving their outcomes and closing connections.

    Draining ends at least `margin_s` before the grace period does. Closing gets half of the rest, up to 5 s.
    """
    drain_s = min(wanted_drain_s, grace_s - margin_s(grace_s))
    return ShutdownDeadlines(drain_s, grace_s - min(_MAX_MARGIN_S, grace_s - drain_s) / 2)
