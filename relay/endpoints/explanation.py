"""Explains in one sentence why an endpoint's jobs are waiting. Tenants see this text. Times are database time."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from relay.model.destination import LearnedLimits
from relay.model.endpoints import EndpointState
from relay.rules.diagnosis.destination_condition import format_learned_limit
from relay.text.counts import format_topics
from relay.text.times import format_time

_BRIEF_FAILURE_S = 10.0


@dataclass(frozen=True, slots=True)
class EndpointCondition:
    """The state that determines whether an endpoint receives requests.

    `sealed` is false while a change made in SQL waits for a replica to encrypt it. `first_run_at` is the earliest due
    time of the pending jobs, and `blocking_job` is the first dead letter that blocks its entity. A disabled endpoint
    still queues new jobs until `collects_until`. `sifts` means that the endpoint is failing but is still sent new jobs,
    in addition to test requests (probes). `learned` holds the adaptive concurrency and rate limits that a replica
    recently reported. `retried_topics` are the topics of the next retries. `waiting` also counts the jobs that are
    queued behind an earlier job of their entity.
    """

    state: EndpointState
    state_since: datetime
    state_by: str
    state_why: str | None
    sealed: bool
    fault: str | None
    failing_since: datetime | None
    failing_why: str | None
    probing: bool
    probe_at: datetime | None
    first_run_at: datetime | None
    blocking_job: int | None
    now: datetime
    collects_until: datetime | None = None
    sifts: bool = False
    learned: LearnedLimits | None = None
    retried_topics: Sequence[str] = ()
    waiting: int = 0


def next_try_at(endpoint: EndpointCondition) -> datetime | None:
    """Returns the earliest time of the next request; None if no job is pending, or if a person has to act first."""
    if endpoint.first_run_at is None or endpoint.state != "active" or endpoint.fault:
        return None
    probe_at = endpoint.probe_at if endpoint.probing else None
    return max(endpoint.first_run_at, probe_at or endpoint.now, endpoint.now)


def blocked_reason(endpoint: EndpointCondition) -> str | None:
    """Returns why all of the endpoint's jobs are blocked, or None. The phrase continues "the endpoint ..."."""
    since, reason = format_time(endpoint.state_since), f" ({endpoint.state_why})" if endpoint.state_why else ""
    if endpoint.state == "paused":
        return f"was paused at {since}{reason}; its jobs wait until it is resumed"
    if endpoint.state == "disabled":
        who = " by the operator" if endpoint.state_by == "operator" else ""
        until = "the operator enables it" if who else "it is enabled"
        collects = endpoint.collects_until is not None and endpoint.collects_until > endpoint.now
        new_jobs = (
            f"queues new jobs until {format_time(endpoint.collects_until)}" if collects else "receives no new jobs"
        )
        return f"was disabled{who} at {since}{reason}; it {new_jobs}, and its jobs wait until {until}"
    if not endpoint.sealed:
        return "is waiting for a replica to encrypt its settings"
    if endpoint.fault:
        return f"cannot receive requests until this error is fixed: {endpoint.fault}"
    return _describe_failure(endpoint) if endpoint.probing else None


def is_at_capacity(endpoint: EndpointCondition) -> bool:
    """Whether jobs are waiting because replicas have lowered the concurrency or rate for an overloaded endpoint.

    An endpoint that has been failing only briefly still counts as being at capacity, because requests that test a
    higher limit are expected to fail.
    """
    can_send = endpoint.state == "active" and endpoint.sealed and not endpoint.fault and not endpoint.sifts
    is_brief = (
        endpoint.failing_since is None or (endpoint.now - endpoint.failing_since).total_seconds() < _BRIEF_FAILURE_S
    )
    return can_send and is_brief and endpoint.learned is not None and endpoint.first_run_at is not None


def explain_wait(endpoint: EndpointCondition) -> str:
    """Returns one sentence that explains why the endpoint's jobs are waiting."""
    causes = [_describe_endpoint(endpoint)]
    if endpoint.blocking_job is not None:
        causes.append("a job has failed permanently and blocks the later jobs of its entity; resend or skip it")
    return "; ".join(filter(None, causes)) or _describe_next_jobs(endpoint)


def _describe_endpoint(endpoint: EndpointCondition) -> str | None:
    if is_at_capacity(endpoint) and endpoint.learned:
        return f"the endpoint is at capacity, so each replica sends it {format_learned_limit(endpoint.learned)}"
    if phrase := blocked_reason(endpoint):
        return f"the endpoint {phrase}"
    if endpoint.failing_since is not None:
        return f"the endpoint {_describe_failure(endpoint)}"
    return None


def _describe_next_jobs(endpoint: EndpointCondition) -> str:
    at = next_try_at(endpoint)
    if at is None:
        return "jobs are queued behind earlier jobs of their entities" if endpoint.waiting else "no jobs are waiting"
    due = "jobs are due and queued for delivery" if at <= endpoint.now else f"the next job is due at {format_time(at)}"
    if topics := endpoint.retried_topics:
        return f"{due}; jobs with {format_topics(topics)} have failed, but they do not block other entities"
    return due


def _describe_failure(endpoint: EndpointCondition) -> str:
    since = f" since {format_time(endpoint.failing_since)}" if endpoint.failing_since else ""
    reason = f" ({endpoint.failing_why})" if endpoint.failing_why else ""
    at = next_try_at(endpoint)
    when = "with the next job" if at is None else "due now" if at <= endpoint.now else f"at {format_time(at)}"
    others = "" if endpoint.blocking_job is None else " for entities that are not blocked"
    untried = ", and new jobs may be sent sooner" if endpoint.sifts else ""
    retried = endpoint.retried_topics
    topics = f", so far for {format_topics(retried)}" if endpoint.sifts and retried else ""
    return f"has been failing{since}{reason}{topics}; the next try{others} is {when}{untried}"
