"""How long to wait before the next try: a failed job by its retry policy, and anything else by a pause that doubles."""

import math

from relay.model.destination import RetryPolicy
from relay.model.fleet import HEARTBEAT_S

#: No early try comes sooner after a failure. One heartbeat publishes a Retry-After, and the next one of another
#: replica reads it.
MIN_EARLY_DELAY_S = 2 * HEARTBEAT_S
#: Nor does one come sooner after a timeout, since the receiver may be overloaded and still at work.
MIN_TIMEOUT_DELAY_S = 55.0


def next_backoff_s(last_s: float, first_s: float, max_s: float) -> float:
    """Returns the pause that follows one of `last_s`, which is 0 if there was none. `longest_s` prevails."""
    return min(max_s, max(first_s, 2 * last_s))


def retry_delay_s(
    policy: RetryPolicy, attempt: int, jitter_fraction: float, retry_after_s: float | None = None
) -> float:
    """Seconds from the end of attempt number `attempt` (1 is the first) to the next one; finite for every number.

    The delay is `base_s * factor ** (attempt - 1)`, at most `cap_s`, or the receiver's Retry-After, at most
    `retry_after_cap_s`, whichever is longer. Jitter adds the fraction `jitter * rng` (0 <= rng < 1) of it, so that jobs
    that failed together are retried at different times. It never shortens the delay: no retry comes earlier than the
    receiver asked.
    """
    try:
        growth = policy.factor ** (max(attempt, 1) - 1)
    except OverflowError:
        growth = math.inf
    scheduled_s = min(policy.base_s * growth, policy.cap_s) if policy.base_s else 0.0
    asked_s = min(retry_after_s or 0.0, policy.retry_after_cap_s)
    return max(scheduled_s, asked_s) * (1.0 + policy.jitter * jitter_fraction)


def retry_schedule_s(policy: RetryPolicy, max_attempts: int) -> list[float]:
    """Returns the delays between a job's attempts, without jitter."""
    return [retry_delay_s(policy, attempt, 0.0) for attempt in range(1, max_attempts)]
