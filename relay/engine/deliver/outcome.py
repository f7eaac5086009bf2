"""Decides what becomes of a job after an attempt:

| outcome      | the receiver                                 | the job becomes                                       |
|--------------|----------------------------------------------|-------------------------------------------------------|
| Delivered    | answers 2xx                                  | done                                                  |
| Failed       | gives any other answer, or none              | pending after the backoff; dead if no attempt is left |
| Refused      | answers one of `permanent_statuses`          | dead at once                                          |
| Gone         | answers 410                                  | pending, not charged; the destination is paused       |
| Unauthorized | is not asked, since there is no access token | pending, not charged                                  |

An attempt is *charged* if it counts towards `max_attempts`. A job that has no usable path or body is Refused too.

A dead job blocks its lane if the destination's `on_dead` is `block`. The exception is a job marked as a *redrive*: an
operator has queued it again after later jobs of its lane were delivered.

No outcome loses a job. An *extra* attempt is one that flow control allows although the breaker is open. It never makes
a job dead, since the receiver may be failing every job; the job keeps one more attempt.
"""

from typing import assert_never

from relay.model.delivery import (
    Answer,
    ErrorClass,
    Failed,
    Failure,
    Gone,
    Job,
    Refused,
    Result,
    Settlement,
    Unauthorized,
)
from relay.model.destination import Destination, RequestForm
from relay.rules.backoff import delay_s
from relay.rules.outcomes.classify import classify_failure, delivers
from relay.rules.outcomes.redact import credentials
from relay.rules.outcomes.response_body import kept_body
from relay.rules.requests.method_and_path import PLAIN, with_path


def decide(
    job: Job,
    result: Result,
    destination: Destination,
    *,
    duration_s: float,
    rng: float,
    now_epoch_s: float,
    form: RequestForm = PLAIN,
) -> Settlement:
    """Returns the settlement of an attempt that ended with `result` after `duration_s` seconds.

    `job.attempts` includes this attempt. The job's own `max_attempts`, if set, replaces the destination's. `rng`
    (0 <= rng < 1) feeds the jitter. `now_epoch_s` is used only if Retry-After is a date. `form` is how the job was
    sent.
    """
    if isinstance(result, Answer) and delivers(result, form.also_delivered):
        return Settlement(job, "done", duration_s=duration_s, answer=result.status)
    withheld, url = credentials(destination, result), with_path(destination.url, form.path)
    outcome = classify_failure(result, destination.permanent_statuses, now_epoch_s, withheld, url)

    def failure(error_class: ErrorClass, detail: str) -> Failure:
        if isinstance(result, Answer):
            response = kept_body(result, credentials(destination, result))
            return Failure(error_class, detail, duration_s, result.status, response)
        return Failure(error_class, detail, duration_s)

    retry = destination.retry
    max_attempts = retry.max_attempts if job.max_attempts is None else job.max_attempts
    holds_lane = destination.on_dead == "block" and job.entity_key is not None and not job.redrive

    match outcome:
        case Failed(error_class, detail, retry_after_s) if job.attempts < max_attempts:
            backoff_s = delay_s(retry, job.attempts, rng, retry_after_s)
            return Settlement(
                job, "pending", delay_s=backoff_s, failure=failure(error_class, detail), duration_s=duration_s
            )
        case Failed(error_class, detail) | Refused(error_class, detail) if job.extra:
            backoff_s = delay_s(retry, job.attempts, rng)
            return Settlement(
                job, "pending", delay_s=backoff_s, failure=failure(error_class, detail), duration_s=duration_s
            )
        case Failed(error_class, detail) | Refused(error_class, detail):
            return Settlement(
                job, "dead", holds_lane=holds_lane, failure=failure(error_class, detail), duration_s=duration_s
            )
        case Gone(detail) | Unauthorized(detail):
            gone = isinstance(outcome, Gone)
            return Settlement(
                job,
                "pending",
                delay_s=delay_s(retry, 1, rng),
                charged=False,
                pauses=gone,
                failure=failure(ErrorClass.STATUS if gone else ErrorClass.TOKEN, detail),
                duration_s=duration_s,
            )
        case impossible:
            assert_never(impossible)
