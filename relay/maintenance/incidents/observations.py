"""Converts gauges and diagnosed problems (findings) into the observations that open and close incidents. No I/O."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from relay.model.captures import ERROR_DESTINATION
from relay.model.finding import Finding, FindingCode
from relay.operator.findings.destination_rules import LATE_S
from relay.operator.findings.facts import FindingFacts
from relay.operator.findings.headline_counts import count_failing
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.rules.diagnosis.destination_condition import LastError
from relay.rules.diagnosis.incidents import BacklogSample, Problem, ProblemSize, Waiting
from relay.rules.outcomes.classify import RATE_LIMIT_MARKER
from relay.text.escaping import printable

#: The findings that open an incident. Each must be detectable from `_SYMPTOM_THRESHOLDS` or from sample_scope.sql.
INCIDENT_CODES: frozenset[FindingCode] = frozenset(
    {
        "jobs_failing",
        "jobs_overdue",
        "jobs_orphaned",
        "destination_unserved",
        "topic_unlisted",
        "jobs_unrouted",
        "timers_overdue",
        "timers_set_aside",
        "capture_broken",
        "capture_stuck",
        "capture_rows_unusable",
        "capture_documents_unusable",
    }
)
# These problems have their own events, so they open no incident. They also hide the destination's other problems with
# waiting jobs.
_ESCALATED: frozenset[FindingCode] = frozenset({"destination_failing", "destination_paused"})
# If a gauge reaches its threshold here, one of the problems in INCIDENT_CODES is likely.
_SYMPTOM_THRESHOLDS = {
    "relay.backlog.age": LATE_S,
    "relay.backlog.lateness": LATE_S,
    "relay.jobs.orphaned": 1.0,
    "relay.jobs.unrouted": 1.0,
    "relay.timers.lateness": LATE_S,
    "relay.timers.set_aside": 1.0,
    "relay.captures.lag": LATE_S,
}
_SUBJECT_PREFIXES: Mapping[FindingCode, str] = {
    "capture_broken": "table",
    "capture_stuck": "capture",
    "capture_documents_unusable": "capture",
}


def has_symptoms(sample: Collection[tuple[str, str, str, float]], *, before_sleep: bool) -> bool:
    """Whether the sampled gauges suggest a problem, so that the findings are worth reading.

    If the database is about to sleep, any retrying job counts, because no later sample would show it becoming late.
    """
    thresholds = _SYMPTOM_THRESHOLDS | {"relay.backlog.retrying": 1.0} if before_sleep else _SYMPTOM_THRESHOLDS
    paused = {destination for name, destination, _, _ in sample if name == "relay.destination.paused"}
    return any(
        name in thresholds
        and value >= thresholds[name]
        and (destination not in paused or name == "relay.jobs.orphaned")
        for name, destination, _, value in sample
    )


def affected_destinations(findings: Iterable[Finding]) -> list[str]:
    """Returns the destinations with a diagnosed problem that can open an incident."""
    return [finding.subject for finding in findings if finding.destination and finding.code in INCIDENT_CODES]


def observe(status: Status, facts: FindingFacts, *, only_events: Collection[str]) -> dict[str, Problem | Waiting]:
    """Returns the observation for each incident subject, such as a destination or a captured table.

    `only_events` lists the destinations whose late jobs are all the relay's own events. They open no incident.
    """
    destinations = {each.name: each for each in status.destinations}
    observations: dict[str, Problem | Waiting] = {}
    # Findings are sorted by severity, so `setdefault` keeps the worst finding of each subject.
    for each in status.findings:
        if each.code in INCIDENT_CODES and each.destination is None:
            observations.setdefault(_subject(each), _observe_outbox(each, status, facts))
        elif each.code in INCIDENT_CODES and each.subject not in only_events:
            observations.setdefault(each.subject, _observe_destination(each, destinations[each.subject], status, facts))
        elif each.code in _ESCALATED or (each.code == "dead_letters" and _blocks_jobs(destinations[each.subject])):
            observations.setdefault(each.subject, Waiting())
    return observations


def _subject(finding: Finding) -> str:
    # The prefix keeps a subject such as `routing` distinct from a destination of the same name, because destination
    # names cannot contain a colon.
    return f"{_SUBJECT_PREFIXES.get(finding.code, 'outbox')}:{printable(finding.subject)}"


def _blocks_jobs(destination: DestinationStatus) -> bool:
    blocked_jobs = destination.outlook.stuck if destination.outlook else destination.blocked
    return bool(destination.standing_lanes and blocked_jobs)


def _observe_outbox(finding: Finding, status: Status, facts: FindingFacts) -> Problem:
    """Observes a problem without a destination. Timers and broken captures have no count of jobs."""
    if finding.code == "jobs_unrouted":
        # The event omits the finding's cause, but its remedy refers to the topic.
        topic = f" (first topic: {facts.unrouted_topic})" if facts.unrouted_topic else ""
        size = ProblemSize(status.unrouted, None if status.unrouted_more else status.unrouted)
        return Problem(replace(finding, headline=finding.headline + topic), size=size)
    if finding.code == "capture_rows_unusable":
        [unusable] = (each for each in status.destinations if each.name == ERROR_DESTINATION)
        jobs, is_capped = unusable.due + unusable.later, unusable.display_cap("due", "later") is not None
        return Problem(finding, size=ProblemSize(jobs, None if is_capped else jobs))
    return Problem(finding)


def _observe_destination(
    finding: Finding, destination: DestinationStatus, status: Status, facts: FindingFacts
) -> Problem | Waiting:
    backlog = _sample_backlog(destination, status) if _is_delivering(destination) else None
    waiting = destination.waiting - (destination.outlook.stuck if destination.outlook else 0)
    size = ProblemSize(waiting, None if destination.is_waiting_capped else waiting, backlog=backlog)
    if _is_working_through_backlog(finding, destination, facts):
        # The trend is unknown until the backlog has been counted.
        return Waiting() if backlog is None else Problem(finding, backlog, size)
    if finding.code == "jobs_failing":
        failing = count_failing(destination, status, facts).jobs
        if not _has_late_jobs(destination):
            size = size._replace(jobs=failing)  # the other waiting jobs are normal traffic
        if not _is_throttled(destination.last_error, destination):
            size = size._replace(failing=failing)
    return Problem(finding, size=size)


def _sample_backlog(destination: DestinationStatus, status: Status) -> BacklogSample | None:
    if (outlook := destination.outlook) is None or status.counted_at is None:
        return None
    is_shrinking = (outlook.change_per_s or 0.0) < 0
    return BacklogSample(outlook.waiting - outlook.stuck, status.counted_at.timestamp(), is_shrinking)


def _is_delivering(destination: DestinationStatus) -> bool:
    # A sleeping database delivers nothing between scheduled runs, which can be an hour apart, so use the last hour's
    # traffic instead of the last 5 minutes'.
    is_between_runs = destination.condition is not None and destination.condition.asleep
    traffic = destination.last_hour if is_between_runs else destination.last_5_min
    return bool(destination.done_per_s or (traffic and traffic.success_ratio))


def _has_late_jobs(destination: DestinationStatus) -> bool:
    return (destination.oldest_due_age_s or 0.0) >= LATE_S


def _is_working_through_backlog(finding: Finding, destination: DestinationStatus, facts: FindingFacts) -> bool:
    if not _is_delivering(destination):
        return False
    if finding.code != "jobs_failing":
        return finding.code == "jobs_overdue"
    error = destination.last_error
    # The job with the most failures must be throttled too, so that a rate limit does not hide jobs that are rejected.
    if _is_throttled(error, destination) and _is_throttled(facts.jobs[destination.name].failure, destination):
        return True
    # After an outage, `jobs_failing` persists until the last retry has been sent, although nothing fails anymore.
    has_stopped_failing = error is None or facts.age_s(error.at) >= LATE_S
    return has_stopped_failing and _has_late_jobs(destination)


def _is_throttled(error: LastError | None, destination: DestinationStatus) -> bool:
    """Whether an error is a 429, a status in `rate_limit_statuses`, or a 403 or 503 during a Retry-After delay."""
    if error is None:
        return False
    has_retry_after = destination.condition is not None and destination.condition.breaker == "held"
    statuses = ("429 ", "403 ", "503 ") if has_retry_after else "429 "
    return error.detail.startswith(statuses) or RATE_LIMIT_MARKER in error.detail
