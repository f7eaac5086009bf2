"""Describes how often an undelivered job has failed, and when the relay gives up on it. No I/O."""

from http import HTTPStatus
from itertools import takewhile

from relay.model.destination import RetryLimits
from relay.model.job_state import JobState
from relay.model.timeline import SentRequest
from relay.rules.backoff import retry_schedule_s
from relay.text.counts import pluralize
from relay.text.times import format_duration


def describe_failures(job: JobState) -> str | None:
    """Returns text such as `failed 9 times`, or None if the job has not failed or will not be sent again."""
    count = len(_failures_since_delivery(job))
    if not count or job.status in {"done", "discarded"}:
        return None
    if job.story.forgotten_requests:
        return f"failed at least {pluralize(count, 'time')}"
    return "failed once" if count == 1 else f"failed {pluralize(count, 'time')}"


def describe_giving_up(job: JobState, limits: RetryLimits | None) -> str | None:
    """Says when the relay stops retrying a failing job, or returns None if that is unknown.

    `limits` is None if the job's destination is not in this configuration. The time of the last attempt is a lower
    bound, because jitter, Retry-After, pauses and flow control can only postpone it.
    """
    failures = _failures_since_delivery(job)
    if limits is None or not failures or job.status not in {"pending", "blocked"}:
        return None
    if job.earlier_deliveries and failures[0].status == HTTPStatus.CONFLICT:
        return None  # a resend that the receiver keeps refusing ends before its attempts run out
    last_attempt_in_s = _last_attempt_in_s(job, limits)
    expires_in_s = _expires_in_s(job, limits)
    if expires_in_s is not None and expires_in_s <= last_attempt_in_s:
        if expires_in_s <= 0:
            return "the job has expired, so the relay will discard it"
        return f"the relay gives up in {format_duration(expires_in_s)}, when the job expires"
    if last_attempt_in_s <= 0:
        return "the relay gives up if the next attempt fails"
    return f"the relay gives up in {format_duration(last_attempt_in_s)} at the earliest"


def _failures_since_delivery(job: JobState) -> list[SentRequest]:
    """Returns the failed requests, newest first. A resent job's failures from before its delivery do not count."""
    recent = takewhile(lambda request: request.outcome != "delivered", reversed(job.story.requests))
    return [request for request in recent if request.outcome == "failed"]


def _last_attempt_in_s(job: JobState, limits: RetryLimits) -> float:
    # `run_at` can be the time of an early try, which does not use an attempt.
    next_attempt_at = max(job.run_at, job.story.planned_at or job.run_at)
    next_attempt_in_s = max(0.0, job.due_in_s + (next_attempt_at - job.run_at).total_seconds())
    delays_s = retry_schedule_s(limits.policy, job.max_attempts or limits.policy.max_attempts)
    return next_attempt_in_s + sum(delays_s[job.attempts :])


def _expires_in_s(job: JobState, limits: RetryLimits) -> float | None:
    if job.revived:
        return None
    # `due_in_s` is the time until `run_at` on the database's clock, so the deadlines are measured from `run_at`.
    deadlines_s = [(job.expires_at - job.run_at).total_seconds()] if job.expires_at else []
    if limits.max_age_s is not None:
        deadlines_s.append(((job.scheduled_at or job.created_at) - job.run_at).total_seconds() + limits.max_age_s)
    return job.due_in_s + min(deadlines_s) if deadlines_s else None
