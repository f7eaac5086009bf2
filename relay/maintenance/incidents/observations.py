"""Converts gauges and diagnosed problems (findings) into the observations that open and close incidents. No I/O."""

from collections.abc import Collection, Iterable

from relay.model.finding import Finding, FindingCode
from relay.operator.findings.destination_rules import LATE_S
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.rules.diagnosis.incidents import BacklogSample, Problem, Waiting
from relay.text.escaping import printable

#: The findings that open an incident. Each must be detectable from `_SYMPTOM_THRESHOLDS` or from sample_scope.sql.
INCIDENT_CODES: frozenset[FindingCode] = frozenset(
    {
        "jobs_failing",
        "jobs_overdue",
        "jobs_orphaned",
        "destination_unserved",
        "jobs_unrouted",
        "timers_overdue",
        "timers_set_aside",
        "capture_broken",
        "capture_rows_unusable",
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


def observe(status: Status, *, only_events: Collection[str], now_s: float) -> dict[str, Problem | Waiting]:
    """Returns the observation for each incident subject, such as a destination or a captured table.

    `only_events` lists the destinations whose late jobs are all the relay's own events. They open no incident.
    """
    destinations = {each.name: each for each in status.destinations}
    observations: dict[str, Problem | Waiting] = {}
    # Findings are sorted by severity, so `setdefault` keeps the worst finding of each subject.
    for each in status.findings:
        if each.code in INCIDENT_CODES and each.destination is None:
            observations.setdefault(_subject(each), Problem(each))
        elif each.code in INCIDENT_CODES and each.subject not in only_events:
            observations.setdefault(each.subject, _observe_destination(each, destinations[each.subject], status, now_s))
        elif each.code in _ESCALATED or (each.code == "dead_letters" and _blocks_jobs(destinations[each.subject])):
            observations.setdefault(each.subject, Waiting())
    return observations


def _subject(finding: Finding) -> str:
    # The prefix keeps a subject such as `routing` distinct from a destination of the same name, because destination
    # names cannot contain a colon.
    return f"table:{printable(finding.subject)}" if finding.code == "capture_broken" else f"outbox:{finding.subject}"


def _blocks_jobs(destination: DestinationStatus) -> bool:
    blocked_jobs = destination.outlook.stuck if destination.outlook else destination.blocked
    return bool(destination.standing_lanes and blocked_jobs)


def _observe_destination(
    finding: Finding, destination: DestinationStatus, status: Status, now_s: float
) -> Problem | Waiting:
    if not _is_working_through_backlog(finding, destination, now_s):
        return Problem(finding)
    if (outlook := destination.outlook) is None or status.counted_at is None:
        return Waiting()  # the trend is unknown until the backlog has been counted
    is_shrinking = (outlook.change_per_s or 0.0) < 0
    return Problem(finding, BacklogSample(outlook.waiting - outlook.stuck, status.counted_at.timestamp(), is_shrinking))


def _is_working_through_backlog(finding: Finding, destination: DestinationStatus, now_s: float) -> bool:
    # A sleeping database delivers nothing between scheduled runs, which can be an hour apart, so use the last hour's
    # traffic instead of the last 5 minutes'.
    is_between_runs = destination.condition is not None and destination.condition.asleep
    traffic = destination.last_hour if is_between_runs else destination.last_5_min
    if not (destination.done_per_s or (traffic and traffic.success_ratio)):
        return False
    if finding.code != "jobs_failing":
        return finding.code == "jobs_overdue"
    # After an outage, `jobs_failing` persists until the last retry has been sent, although nothing fails anymore.
    error = destination.last_error
    has_stopped_failing = error is None or now_s - error.at.timestamp() >= LATE_S
    return has_stopped_failing and (destination.oldest_due_age_s or 0.0) >= LATE_S
