"""Rules that derive findings about a database as a whole, rather than about one destination. Performs no I/O."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import datetime

from relay.captures.drift import missed_warnings
from relay.captures.listing import faulty_jobs_advice
from relay.captures.truncation import find_mirrors, stale_copy_advice
from relay.captures.unapplied import explain_unapplied, is_never_captured
from relay.model.captures import ERROR_DESTINATION, ProblemKind, QueryCapture
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import MAX_TOPICS, Finding, FindingCode, make_finding
from relay.operator.findings import destination_rules, headline_counts, table_rules
from relay.operator.findings.facts import FindingFacts
from relay.operator.findings.unlisted import unlisted_finding
from relay.operator.status.snapshot import Status
from relay.operator.status.vacuum import VacuumHolder
from relay.rules.diagnosis.fingerprints import ROLLOUT_S
from relay.text.copy_advice import with_copy_warning
from relay.text.counts import join_names, pluralize
from relay.text.messages import Advice
from relay.text.times import exact_duration, format_duration

_QUERY_PROBLEM_CODES: Mapping[ProblemKind, FindingCode] = {
    "lost": "capture_stuck",
    "failing": "capture_stuck",
    "held": "capture_held",
    "unusable": "capture_documents_unusable",
}


def findings(status: Status, facts: FindingFacts) -> Iterator[Finding]:
    """Yields the findings about the database as a whole."""
    yield from map(tables_unusable_finding, facts.table_problems)
    if not status.is_served:
        yield _no_replica(facts).with_size(headline_counts.describe_total_waiting(status))
    yield from _replica_findings(facts)
    if facts.read_only:
        yield read_only_finding()
    if status.unrouted:
        yield _unrouted(status, facts)
    yield from _timers(status, facts)
    yield from _captures(status, facts)
    yield from _unapplied_captures(facts)
    for capture in facts.query_captures:
        yield from _query_capture(capture, status, facts)
    yield from _endpoints(status, facts)
    yield from _missing_topics(facts)
    if status.is_served:
        yield from _unlisted_endpoint_topics(facts)


def vacuum_finding(holder: VacuumHolder | None, aged: Finding | None) -> Finding | None:
    """Reports that `holder` is blocking vacuum, or else returns `aged`, the table's need for VACUUM or REINDEX.

    A session that holds back vacuum, such as a backup, is not reported while the table is still healthy.
    """
    # Report what blocks vacuum first, because neither VACUUM nor REINDEX helps while the xmin horizon is held back.
    if holder is not None and (aged or holder.dead_rows >= table_rules.MIN_DEAD_ROWS):
        return make_finding("vacuum_held_back", "vacuum", holder.cause, holder.remedy)
    return aged


def tables_unusable_finding(advice: Advice) -> Finding:
    """Returns the finding for a problem with the relay's tables that prevents a replica from running."""
    return _finding_from_advice("tables_unusable", "outbox", advice)


def read_only_finding() -> Finding:
    """Returns the finding for a server or database that is read-only by default."""
    cause = "default_transaction_read_only is on, so applications cannot insert jobs"
    remedy = (
        "if a managed service did this because the disk is almost full, add disk space; if this is the old primary of "
        "a planned switchover, connect to the new one; otherwise run `relay check` to see how to allow writes"
    )
    return make_finding("database_read_only", "database", cause, remedy)


def _finding_from_advice(code: FindingCode, subject: str, advice: Advice, since: datetime | None = None) -> Finding:
    return make_finding(code, subject, advice.cause, advice.remedy, since)


def _no_replica(facts: FindingFacts) -> Finding:
    cause = "no replica serves this database"
    remedy = "start one with `relay run`; if replicas are already running, check their logs for database errors"
    if facts.visit_s is None:
        return make_finding("no_replica", "replicas", cause, remedy, facts.sampled_at)
    cause += f", and the runs or visits that were expected every {exact_duration(facts.visit_s)} have stopped"
    remedy += (
        f"; for `relay run --until-idle`, check that its schedule matches `database.visit_s: {facts.visit_s:.15g}`"
    )
    return make_finding("no_replica", "replicas", cause, remedy, facts.visited_at)


def _replica_findings(facts: FindingFacts) -> Iterator[Finding]:
    """Yields the findings that replicas report about themselves, merged into one finding per code."""
    by_code = defaultdict[FindingCode, dict[str, Finding]](dict)
    for replica, reported in facts.replica_findings.items():
        for finding in reported:
            by_code[finding.code][replica] = finding
    for by_replica in by_code.values():
        first = min(by_replica.values(), key=lambda finding: finding.since or facts.now)
        yield replace(first, cause=f"on {join_names(list(by_replica), 3)}, {first.cause}")


def _unlisted_endpoint_topics(facts: FindingFacts) -> Iterator[Finding]:
    if unlisted := facts.unlisted.get(ALL_ENDPOINTS):
        options = " ".join(f"--drop-topic {each.topic}" for each in unlisted[:MAX_TOPICS])
        yield unlisted_finding("endpoint_topic_unlisted", "endpoints", unlisted, facts, f"relay sync {options}")


def _unrouted(status: Status, facts: FindingFacts) -> Finding:
    jobs = pluralize(status.unrouted, "unrouted job", cap=0 if status.unrouted_more else None)
    cause = f"{jobs}, the first with the topic {facts.unrouted_topic}" if facts.unrouted_topic else jobs
    remedy = (
        "add the topic to a destination, then run `relay sync` and `relay route`; or cancel the jobs with "
        "`relay job cancel --unrouted`"
    )
    options = "route the job, or cancel it" if status.unrouted == 1 else "route the jobs, or cancel them"
    advice = f"add the topic to a destination, run `relay sync` and {options}"
    finding = make_finding("jobs_unrouted", "routing", cause, remedy, facts.unrouted_since, advice=advice)
    size = headline_counts.format_count(status.unrouted, "job", more=status.unrouted_more)
    return replace(finding, headline=f"{size} {'has' if status.unrouted == 1 else 'have'} no destination")


def _is_overdue(waited_s: float, facts: FindingFacts) -> bool:
    """Whether work that any replica can do has waited too long, even for a sleeping database."""
    return waited_s >= destination_rules.LATE_S + max(facts.visited_every_s.values(), default=0.0)


def _timers(status: Status, facts: FindingFacts) -> Iterator[Finding]:
    late_s = facts.age_s(facts.next_timer_at)
    if status.is_served and _is_overdue(late_s, facts):
        cause = f"a timer has been due for {format_duration(late_s)} but has not fired"
        remedy = "end the transaction that holds a lock on the first timer in `relay timer list`"
        yield make_finding("timers_overdue", "timers", cause, remedy, facts.next_timer_at)
    if facts.timer_failed_at:
        cause = f"timers could not fire, the first with the topic {facts.timer_topic} ({facts.timer_error})"
        remedy = (
            "list them with `relay timer list --set-aside`; fix the cause and run `UPDATE outbox.timer SET failed_at "
            "= NULL, error = NULL WHERE failed_at IS NOT NULL`, or cancel them with `relay timer cancel --set-aside`"
        )
        yield make_finding("timers_set_aside", "timers", cause, remedy, facts.timer_failed_at)


def _captures(status: Status, facts: FindingFacts) -> Iterator[Finding]:
    for capture in facts.captures:
        for problem in capture.problems:
            if problem.level == "fault":
                yield make_finding("capture_broken", capture.table, problem.cause, problem.remedy)
        for problem in missed_warnings(capture):
            yield make_finding(
                "capture_missed_changes", capture.table, problem.cause, problem.remedy, capture.missed_at
            )
    for capture in facts.truncated:
        if stale := find_mirrors(capture, facts.expected.delete_subscribers):
            yield _finding_from_advice(
                "capture_truncated", capture.table, stale_copy_advice(capture, stale), capture.truncated_at
            )
    for each in status.destinations:
        if each.name == ERROR_DESTINATION and not each.registered and (jobs := each.due + each.later):
            since = facts.time_ago(each.oldest_due_age_s or 0.0)
            advice = faulty_jobs_advice(jobs, cap=each.display_cap("due", "later"))
            yield _finding_from_advice("capture_rows_unusable", "captures", advice, since)


def _unapplied_captures(facts: FindingFacts) -> Iterator[Finding]:
    for step in filter(is_never_captured, facts.unapplied_captures):
        yield _finding_from_advice("capture_broken", str(step.table), explain_unapplied(step))


def _query_capture(capture: QueryCapture, status: Status, facts: FindingFacts) -> Iterator[Finding]:
    name, found = capture.topic, dict[FindingCode, Finding]()
    for problem in capture.problems:
        if problem.kind in ("lost", "disabled") and capture.unwatched:
            yield make_finding("capture_broken", capture.unwatched[0], problem.cause, problem.remedy)
        elif code := _QUERY_PROBLEM_CODES.get(problem.kind):
            since = capture.error_since if code == "capture_stuck" else None
            found.setdefault(code, make_finding(code, name, problem.cause, problem.remedy, since))
    yield from found.values()
    if status.is_served and "capture_stuck" not in found and _is_overdue(capture.lag_s, facts):
        cause = f"the oldest change that {name} has not handled is {format_duration(capture.lag_s)} old"
        remedy = (
            "unless replicas are catching up with a bulk change, check that the query's lookups have indexes, "
            "and that no open transaction locks the capture's row in outbox.query_capture"
        )
        yield make_finding("capture_stuck", name, cause, remedy, facts.time_ago(capture.lag_s))


def _endpoints(status: Status, facts: FindingFacts) -> Iterator[Finding]:
    """Yields the endpoint problems that the operator must fix. An outage of a customer's own server is not reported."""
    if (endpoints := status.endpoints) is None:
        return
    if endpoints.proxy_down:
        remedy = with_copy_warning("fix the proxy and test it with `relay check`; endpoint jobs wait until then")
        yield make_finding("proxy_down", "endpoints", endpoints.proxy_down, remedy)
    if isinstance(endpoints.outage, Advice):
        yield _finding_from_advice("endpoints_failing", "endpoints", endpoints.outage)
    is_unusable = any(
        finding.code == "endpoints_unusable" for reported in facts.replica_findings.values() for finding in reported
    )
    if facts.endpoints_due_since and status.is_served and not (endpoints.proxy_down or is_unusable):
        cause = "healthy endpoints have due jobs, but no endpoint has received a request for 5 minutes"
        remedy = with_copy_warning(
            "start replicas whose configuration includes the endpoints section; if they are already running, check "
            "their logs"
        )
        yield make_finding("endpoints_overdue", "endpoints", cause, remedy, facts.endpoints_due_since)


def _missing_topics(facts: FindingFacts) -> Iterator[Finding]:
    # During a rollout, the old replicas still list the topics that the new configuration removed.
    if not (missing := [topic for topic in facts.missing_topics if facts.age_s(topic.since) >= ROLLOUT_S]):
        return
    cause = (
        "replicas are configured with endpoint topics that are missing or disabled in the catalog "
        f"({join_names([topic.name for topic in missing])}), so customers do not receive those events"
    )
    remedy = (
        "unless the replicas are outdated, give all services that use this database the same endpoints.enabled, then "
        "run `relay sync` with the replicas' configuration"
    )
    if generation := missing[0].generation:
        remedy += f" with a registry.generation of at least {generation}"
    since = min(topic.since for topic in missing if topic.since)
    yield make_finding("endpoint_topics_missing", "endpoints", cause, remedy, since)
