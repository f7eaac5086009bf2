"""Changes the outcome of the failed attempts that are not charged to their job: early tries and free refusals.

| the attempt                                          | the job is due again   | outbox.attempt gets a row      |
|------------------------------------------------------|------------------------|--------------------------------|
| is an early try                                      | at its planned time    | if it may have had an effect   |
| is refused while the destination delivers other jobs | after the first delay  | always                         |

A Retry-After prevails over both times.
"""

from dataclasses import replace

from relay.engine.early.failures import is_harmless
from relay.model.delivery import AttemptResult, Failure, Job
from relay.model.destination import Destination
from relay.rules.backoff import delay_s

#: A job's refusals are free until so many of its claims were not charged.
MOST_FREE = 25


def of_failure(attempt: AttemptResult, destination: Destination, *, delivers: bool, rng: float) -> AttemptResult:
    """Returns the result of a failed attempt by the table above; any other attempt stays as it is.

    `delivers` says that the destination has delivered a job lately. `rng` (0 <= rng < 1) feeds the jitter.
    """
    settlement, retry = attempt.settlement, destination.retry
    job, failure = settlement.job, settlement.failure
    if failure is None:
        return attempt
    is_free = delivers and _is_refusal(attempt, failure, destination) and has_free_claims(job)
    if job.early:
        return _of_early_try(attempt, failure, destination, is_free=is_free)
    # A job's first attempt is always charged, since that makes it a retry. Otherwise jobs that are always refused would
    # stay among the untried ones, and take their slots.
    if is_free and job.is_retry and retry.early and (job.max_attempts or retry.max_attempts) > 1:
        wait_s = delay_s(retry, 1, rng, attempt.retry_after_s)
        free = replace(settlement, status="pending", delay_s=wait_s, charged=False, holds_lane=False, refused=True)
        return replace(attempt, settlement=free)
    return attempt


def has_free_claims(job: Job) -> bool:
    """Whether fewer than MOST_FREE of the job's earlier claims were not charged."""
    return job.claims - job.attempts < MOST_FREE


def _is_refusal(attempt: AttemptResult, failure: Failure, destination: Destination) -> bool:
    return attempt.signal in {"refusal", "unavailable"} and failure.status not in destination.permanent_statuses


def _of_early_try(
    attempt: AttemptResult, failure: Failure, destination: Destination, *, is_free: bool
) -> AttemptResult:
    settlement = replace(
        attempt.settlement,
        status="pending",
        # settle.sql keeps the job's planned time if that is later.
        delay_s=min(attempt.retry_after_s or 0.0, destination.retry.retry_after_cap_s),
        charged=False,
        holds_lane=False,
        refused=is_free,
        # The row of a permanent status keeps the job from further early tries.
        stores_failure=not is_harmless(failure) or failure.status in destination.permanent_statuses,
    )
    # That the receiver fails a job once more says nothing about the others, and must not open the breaker for them.
    signal = "neutral" if attempt.signal in {"success", "error"} else attempt.signal
    return AttemptResult(settlement, signal, attempt.retry_after_s)
