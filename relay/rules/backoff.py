"""Exponential backoff: retry delays for failed jobs, and a simple doubling delay for other operations."""

import math

from relay.model.destination import RetryPolicy
from relay.model.fleet import HEARTBEAT_S

#: The minimum delay from a failure to an early try (an uncounted retry). It gives a Retry-After time to reach the other
#: replicas, which takes two heartbeats: one to publish it and one to read it.
MIN_EARLY_DELAY_S = 2 * HEARTBEAT_S
#: The minimum delay from a timeout to an early try (an uncounted retry). An overloaded receiver may still be processing
#: the request that timed out.
MIN_TIMEOUT_DELAY_S = 55.0


def next_backoff_s(last_s: float, first_s: float, max_s: float) -> float:
    """Returns twice the last delay, but at least `first_s`, and capped at `max_s`. `last_s` is 0 the first time."""
    return min(max_s, max(first_s, 2 * last_s))


def retry_delay_s(
    policy: RetryPolicy, attempt: int, jitter_fraction: float, retry_after_s: float | None = None
) -> float:
    """Returns the delay in seconds after attempt number `attempt`, counted from 1. The result is always finite.

    The delay is the longer of the backoff, `base_s * factor ** (attempt - 1)` capped at `cap_s`, and the receiver's
    Retry-After capped at `retry_after_cap_s`. `jitter_fraction` is a random number in [0, 1), which spreads out the
    retries of jobs that failed together. Jitter only lengthens the delay, so it cannot violate a Retry-After.
    """
    try:
        growth = policy.factor ** (max(attempt, 1) - 1)
    except OverflowError:
        growth = math.inf
    scheduled_s = min(policy.base_s * growth, policy.cap_s) if policy.base_s else 0.0
    requested_s = min(retry_after_s or 0.0, policy.retry_after_cap_s)
    return max(scheduled_s, requested_s) * (1.0 + policy.jitter * jitter_fraction)


def retry_schedule_s(policy: RetryPolicy, max_attempts: int) -> list[float]:
    """Returns the delays between a job's attempts, without jitter."""
    return [retry_delay_s(policy, attempt, 0.0) for attempt in range(1, max_attempts)]
