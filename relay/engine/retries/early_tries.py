"""Rule 1: retries a failed job after one third of the time for which it has been failing. No I/O.

These *early tries* do not count as attempts. A token bucket, the *retry budget*, limits their rate.
"""

import math
from dataclasses import replace

from relay.model.delivery import Settlement
from relay.model.destination import Destination
from relay.rules.outcomes.categories import categorize
from relay.rules.token_bucket import TokenBucket

_DELAY_FRACTION = 1 / 3
# During a job's first 12 minutes of failures, it waits at most 55 s between tries. This upholds the guarantee that a
# job that has failed for up to 10 minutes is delivered within 90 s of the receiver's recovery.
_INITIAL_PERIOD_S, _MAX_INITIAL_DELAY_S = 720.0, 55.0
_MAX_OUTAGE_DELAY_S = 300.0
_TRIES_PER_MINUTE, _ALL_ENDPOINTS_TRIES_PER_MINUTE = 30, 300
# While other jobs are succeeding, an early try costs this many tokens of the retry budget per second of the job's
# Retry-After. Another Retry-After would suspend those jobs too.
_COST_PER_HOLD_SECOND = 10


def new_retry_budget(*, all_endpoints: bool = False) -> TokenBucket:
    """Returns a token bucket that limits early tries: for one destination, or for all customer endpoints together."""
    tries = _ALL_ENDPOINTS_TRIES_PER_MINUTE if all_endpoints else _TRIES_PER_MINUTE
    return TokenBucket(tries / 60, tries)


def add_early_try(
    settlement: Settlement,
    destination: Destination,
    budgets: list[TokenBucket],
    now_s: float,
    *,
    delivered_s: float,
    is_recovering: bool,
    wakes_database: bool = False,
) -> Settlement:
    """Adds an early try to a failed job's settlement, if it would precede the planned attempt and `budgets` allow it.

    `delivered_s` is when this replica last delivered a job to the destination, on the same monotonic clock as `now_s`.
    `is_recovering` means that a job with the same kind of failure has just been delivered. `wakes_database` means that
    the job's database may be asleep when the early try is due.
    """
    failure, retry, retry_state = settlement.failure, settlement.retry, settlement.job.retry_state
    if failure is None or retry is None or settlement.throttled or not destination.retry.early:
        return settlement
    if failure.status in destination.permanent_statuses:
        return settlement
    failing_s = 0.0 if retry_state is None or retry.is_first_failure else now_s - retry_state.since_s
    if retry_state and (retry_state.is_expedited or is_recovering) and failing_s > _INITIAL_PERIOD_S:
        # Other jobs recovered but this job failed, so a new outage may have begun. Restart with short delays.
        failing_s, retry = 0.0, retry._replace(is_first_failure=True)
        settlement = replace(settlement, retry=retry)
    since_delivery_s = now_s - max(delivered_s, retry_state.delivered_s if retry_state else -math.inf)
    is_job_specific = categorize(failure.mode).is_job_specific

    wait_s = _DELAY_FRACTION * failing_s
    if failing_s < _INITIAL_PERIOD_S:
        wait_s = min(wait_s, _MAX_INITIAL_DELAY_S)
    elif (
        since_delivery_s > wait_s
        and not is_job_specific
        and destination.endpoint_context is None
        and not wakes_database
    ):
        # The destination appears to be down, so cap the delay. Customer endpoints are exempt, because thousands of
        # abandoned endpoints would exhaust the shared budget. Databases that can sleep are exempt, because the cap
        # would wake them every 5 minutes throughout a long outage.
        wait_s = min(wait_s, _MAX_OUTAGE_DELAY_S)
    wait_s = max(wait_s, retry.not_before_s)
    retry_after_s = failure.retry_after_s or 0.0
    # The early try could get the same Retry-After again. Skip it if that would postpone the planned attempt.
    if wait_s + retry_after_s >= settlement.next_request_in_s(now_s):
        return settlement
    delays_other_jobs = retry_after_s > 0 and since_delivery_s < failing_s
    if delays_other_jobs and since_delivery_s > wait_s:
        # Skip the early try, because the first request after a Retry-After is the circuit breaker's trial request. If
        # no job is delivered between early tries, each failed try would lengthen the breaker's backoff.
        return settlement

    cost = math.ceil(_COST_PER_HOLD_SECOND * retry_after_s) if delays_other_jobs else 1
    # Jobs with job-specific errors cannot use the last half of a destination's budget, which is reserved for outages.
    reserved = _TRIES_PER_MINUTE // 2 if is_job_specific else 0
    if any(budget.available(now_s) < cost + reserved for budget in budgets):
        return settlement
    for budget in budgets:
        budget.take(now_s, cost)
    return replace(settlement, retry=retry._replace(early_in_s=wait_s))
