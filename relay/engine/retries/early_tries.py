"""Rule 1: a failed job waits a third of the time for which it has been failing, within a retry budget. No I/O."""

import math
from dataclasses import replace

from relay.model.delivery import Settlement
from relay.model.destination import Destination
from relay.rules.outcomes.categories import categorize
from relay.rules.token_bucket import TokenBucket

_SHARE = 1 / 3
# A job is young for as long as the promised recovery from a short failure can take: ten minutes and 90 s.
_YOUNG_S, _LONGEST_YOUNG_S = 720.0, 55.0
_LONGEST_IN_OUTAGE_S = 300.0
_TRIES_A_MINUTE, _OF_ALL_ENDPOINTS = 30, 300
# A Retry-After stops all other jobs. So while those are delivered, each of its seconds costs as much as ten tries.
_COST_OF_HOLD = 10


def new_retry_budget(*, all_endpoints: bool = False) -> TokenBucket:
    """Returns the retry budget of one destination at one replica, or the one that its endpoints also share."""
    tries = _OF_ALL_ENDPOINTS if all_endpoints else _TRIES_A_MINUTE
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
    """Adds an early try to a failed job's settlement, if that comes before its planned attempt and `budgets` allow it.

    `delivered_s` is when this replica last delivered a job of the destination, on the monotonic clock of `now_s`.
    `is_recovering` says that a job has just arrived here which had failed like this one. `wakes_database` says
    that the job's database may be asleep when the try is due.
    """
    failure, retry, earlier = settlement.failure, settlement.retry, settlement.job.retry_state
    if failure is None or retry is None or settlement.throttled or not destination.retry.early:
        return settlement
    if failure.status in destination.permanent_statuses:
        return settlement
    failing_s = 0.0 if earlier is None or retry.is_first_failure else now_s - earlier.since_s
    if earlier and (earlier.is_expedited or is_recovering) and failing_s > _YOUNG_S:
        # The outage may have returned, and a new one deserves the short waits again.
        failing_s, retry = 0.0, retry._replace(is_first_failure=True)
        settlement = replace(settlement, retry=retry)
    silent_s = now_s - max(delivered_s, earlier.delivered_s if earlier else -math.inf)
    is_job_specific = categorize(failure.mode).is_job_specific

    wait_s = _SHARE * failing_s
    if failing_s < _YOUNG_S:
        wait_s = min(wait_s, _LONGEST_YOUNG_S)
    elif silent_s > wait_s and not is_job_specific and destination.endpoint_context is None and not wakes_database:
        # An endpoint may be abandoned for good, and thousands of those would use up the budget of the others.
        # A database that is woken every five minutes could hardly sleep during a long outage.
        wait_s = min(wait_s, _LONGEST_IN_OUTAGE_S)
    wait_s = max(wait_s, retry.not_before_s)
    asked_s = failure.retry_after_s or 0.0
    # If the try gets the same Retry-After, that must not postpone the planned attempt.
    if wait_s + asked_s >= settlement.next_request_in_s(now_s):
        return settlement
    stops_others = asked_s > 0 and silent_s < failing_s
    if stops_others and silent_s > wait_s:
        # After a hold, each failure is that of a probe. Without deliveries in between, the breaker's wait would grow.
        return settlement

    cost = math.ceil(_COST_OF_HOLD * asked_s) if stops_others else 1
    # The jobs that a receiver has judged one by one leave half of the budget to those of an outage.
    reserved = _TRIES_A_MINUTE // 2 if is_job_specific else 0
    if any(budget.available(now_s) < cost + reserved for budget in budgets):
        return settlement
    for budget in budgets:
        budget.take(now_s, cost)
    return replace(settlement, retry=retry._replace(early_in_s=wait_s))
