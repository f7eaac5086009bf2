"""Translates gauges and findings into the input of the incident rules. No I/O."""

from collections.abc import Collection, Iterable

from relay.model.finding import Finding, FindingCode
from relay.operator.findings.destination_rules import LATE_S
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.rules.diagnosis.incidents import BacklogSample, Problem, Waiting
from relay.text.escaping import printable

#: The findings that open an incident. Each needs a symptom below, or in sample_scope.sql.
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
# These findings have their own events, and hide the destination's other findings about waiting jobs.
_ESCALATED: frozenset[FindingCode] = frozenset({"destination_failing", "destination_paused"})
# The value from which each gauge suggests one of the opening findings.
_SYMPTOMS = {
    "relay.backlog.age": LATE_S,
    "relay.backlog.lateness": LATE_S,
    "relay.jobs.orphaned": 1.0,
    "relay.jobs.unrouted": 1.0,
    "relay.timers.lateness": LATE_S,
    "relay.timers.set_aside": 1.0,
}


def has_symptoms(sample: Collection[tuple[str, str, str, float]], *, before_sleep: bool) -> bool:
    """Whether a sample of the gauges justifies reading the findings.

    Before the database sleeps, any retry counts, because no later sample would show it becoming late.
    """
    limits = _SYMPTOMS | {"relay.backlog.retrying": 1.0} if before_sleep else _SYMPTOMS
    paused = {destination for name, destination, _, _ in sample if name == "relay.destination.paused"}
    return any(
        name in limits and value >= limits[name] and (destination not in paused or name == "relay.jobs.orphaned")
        for name, destination, _, value in sample
    )


def affected_destinations(findings: Iterable[Finding]) -> list[str]:
    """Returns the destinations that have an opening finding."""
    return [each.subject for each in findings if each.destination and each.code in INCIDENT_CODES]


def observe(status: Status, *, only_events: Collection[str], now_s: float) -> dict[str, Problem | Waiting]:
    """Returns the observations by subject. The late jobs of the destinations in `only_events` are all relay events."""
    destinations = {each.name: each for each in status.destinations}
    found: dict[str, Problem | Waiting] = {}
    # The worst finding of a subject comes first.
    for each in status.findings:
        if each.code in INCIDENT_CODES and each.destination is None:
            found.setdefault(_subject(each), Problem(each))
        elif each.code in INCIDENT_CODES and each.subject not in only_events:
            found.setdefault(each.subject, _of_destination(each, destinations[each.subject], status, now_s))
        elif each.code in _ESCALATED or (each.code == "dead_letters" and _blocks_jobs(destinations[each.subject])):
            found.setdefault(each.subject, Waiting())
    return found


def _subject(finding: Finding) -> str:
    # A destination can be named `routing`, but its name cannot contain a colon.
    return f"table:{printable(finding.subject)}" if finding.code == "capture_broken" else f"outbox:{finding.subject}"


def _blocks_jobs(destination: DestinationStatus) -> bool:
    behind = destination.outlook.stuck if destination.outlook else destination.blocked
    return bool(destination.standing_lanes and behind)


def _of_destination(
    finding: Finding, destination: DestinationStatus, status: Status, now_s: float
) -> Problem | Waiting:
    if not _is_working_through_backlog(finding, destination, now_s):
        return Problem(finding)
    if (outlook := destination.outlook) is None or status.counted_at is None:
        return Waiting()  # the trend is unknown until the backlog has been counted
    is_shrinking = (outlook.change_per_s or 0.0) < 0
    return Problem(finding, BacklogSample(outlook.waiting - outlook.stuck, status.counted_at.timestamp(), is_shrinking))


def _is_working_through_backlog(finding: Finding, destination: DestinationStatus, now_s: float) -> bool:
    # Nothing is delivered between two scheduled runs, which can be an hour apart.
    is_between_runs = destination.condition is not None and destination.condition.asleep
    traffic = destination.last_hour if is_between_runs else destination.last_5_min
    if not (destination.done_per_s or (traffic and traffic.success_ratio)):
        return False
    if finding.code != "jobs_failing":
        return finding.code == "jobs_overdue"
    # After an outage, `jobs_failing` remains until the last retry has had its turn, although nothing fails anymore.
    error = destination.last_error
    has_stopped_failing = error is None or now_s - error.at.timestamp() >= LATE_S
    return has_stopped_failing and (destination.oldest_due_age_s or 0.0) >= LATE_S
