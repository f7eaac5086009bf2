"""Formats the tables of `relay status`."""

from collections.abc import Collection, Sequence
from datetime import datetime

from relay.cli.findings_output import findings_lines
from relay.cli.output import capped, table
from relay.cli.voice import addressed
from relay.databases.sleep_status import Asleep
from relay.endpoints import counts as endpoint_counts
from relay.endpoints.summary import EndpointSummary
from relay.model.discard import DISCARD_REASONS
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import Finding
from relay.model.traffic import Traffic
from relay.operator.destinations.configured import Configured, DestinationView, RequestForm
from relay.operator.status.snapshot import DestinationStatus, Status, WaitingLane
from relay.rules.diagnosis.backlog import Outlook, notable
from relay.rules.diagnosis.destination_condition import FOR_VISIT
from relay.text.counts import by_name, counted
from relay.text.escaping import escaped
from relay.text.times import duration, instant

_UNREGISTERED = "no destination is registered: `relay sync` registers the configured ones"
_TRAFFIC = ("ATTEMPTS", "LAST 5 MIN", "SUCCESS", "P50", "P99", "LAST HOUR", "SUCCESS", "P50", "P99")


def status_text(status: Status) -> str:
    """The tables of `relay status`, the findings, and the replicas."""
    failing = _failing(status.findings)
    head = ("DESTINATION", "DUE", "OLDEST", "LATER", "RUNNING", "BLOCKED", "DEAD", "BLOCKED BY DEAD", "DONE/S", "")
    lines = table([head, *(_status_row(each, failing) for each in status.destinations)])
    if not status.destinations:
        lines = [] if status.endpoints else [addressed(_UNREGISTERED)]
    if status.endpoints:
        lines += [*([""] if lines else []), *_endpoint_lines(status.endpoints)]
    lines += _backlog_lines(status)
    if errors := [(each.name, each.last_error) for each in status.destinations if each.last_error]:
        rows = [(name, instant(e.at), e.trace_id or "-", escaped(f"{e.error_class}: {e.detail}")) for name, e in errors]
        lines += ["", *table([("LAST ERROR", "AT", "TRACE", "ERROR"), *rows])]
    attempts = [_traffic_row(each.name, each) for each in status.destinations if each.last_hour]
    if status.endpoints and status.endpoints.last_hour:
        attempts.append(_traffic_row(ALL_ENDPOINTS, status.endpoints))
    if attempts:
        lines += ["", *table([_TRAFFIC, *attempts])]
    if ruled := [each for each in status.destinations if each.discarded_last_hour]:
        lines += [
            "",
            *table([("DISCARDED IN THE LAST HOUR", *map(str.upper, DISCARD_REASONS)), *map(_discards, ruled)]),
        ]
    if status.lanes:
        titles = ("LONGEST-WAITING ENTITIES", "WAITS FOR", "WHY", "BEHIND", "AGE")
        lines += ["", *table([titles, *(_lane_row(each, status.cap) for each in status.lanes)])]
    lines += findings_lines(status.findings) or ([""] if status.lanes else [])
    return "\n".join([*lines, _sleep_line(status.asleep) if status.asleep else _replicas_line(status)])


def _backlog_lines(status: Status) -> list[str]:
    """The table of the backlogs that are late, and the time of the count if it has given any number."""
    outlooks = {each.name: each.outlook for each in status.destinations}
    outlooks[ALL_ENDPOINTS] = status.endpoints.outlook if status.endpoints else None
    rows = [
        (name, str(each.jobs), duration(each.late_s or 0.0), each.sentence) for name, each in notable(outlooks).items()
    ]
    lines = ["", *table([("BACKLOG", "JOBS", "LATE", "TREND"), *rows])] if rows else []
    if status.counted_at and (rows or status.has_large_numbers):
        lines.append(f"counted at {instant(status.counted_at)}")
    return lines


def _replicas_line(status: Status) -> str:
    replicas = [f"{escaped(each.name)} ({each.version}, {duration(each.connected_s)})" for each in status.replicas]
    return f"replicas: {', '.join(replicas) or 'none connected'}"


def _sleep_line(sleep: Asleep) -> str:
    visitor = escaped(f"{sleep.seen_by} ({sleep.version})")
    return (
        f"asleep: last seen {duration(sleep.seen_age_s)} ago by {visitor}; "
        f"replicas visit this database every {duration(sleep.every_s)}"
    )


def _failing(findings: Sequence[Finding]) -> set[str]:
    return {each.subject for each in findings if each.code == "destination_failing"}


def _remark(each: DestinationStatus, failing: Collection[str]) -> str | None:
    if each.remark is None and each.name in failing:
        return "failing"
    if each.remark is None and each.due and each.condition and each.condition.asleep:
        return f"asleep: a due job {FOR_VISIT}"
    return each.remark


def _endpoint_lines(endpoints: EndpointSummary) -> list[str]:
    lines = [endpoint_counts.line(endpoints.counts)]
    if endpoints.counts.failing:
        lines.append(addressed("`relay endpoint list --state failing` shows whose endpoints fail, since when, and why"))
    return lines


def destination_text(view: DestinationView, counted_at: datetime | None, findings: Sequence[Finding]) -> str:
    """The output of `relay status NAME`."""
    status, configured = view.status, view.configured
    error, usual = status.last_error, "asleep" if status.condition and status.condition.asleep else "sending"
    facts = [
        ("state", _remark(status, _failing(findings)) or usual),
        ("last error", f"{instant(error.at)} {error.error_class}: {error.detail}" if error else None),
        ("trace", error.trace_id if error else None),
        ("backlog", _backlog_text(status.outlook)),
        ("counted at", instant(counted_at) if counted_at else None),
        ("due", _number(status, "due")),
        ("oldest due", duration(status.oldest_due_age_s) if status.oldest_due_age_s is not None else None),
        ("retrying", _number(status, "retrying")),
        ("scheduled", _number(status, "scheduled")),
        ("running", _number(status, "running")),
        ("blocked", _number(status, "blocked")),
        ("dead", _number(status, "dead")),
        ("last 5 minutes", _traffic_text(status.last_5_min)),
        ("last hour", _traffic_text(status.last_hour)),
        ("discarded in the last hour", by_name(status.discarded_last_hour) or None),
        *(_configuration(configured) if configured else [("configuration", "none on this machine")]),
    ]
    lines = table([(f"  {name}", escaped(text)) for name, text in facts if text is not None])
    return "\n".join([status.name, *lines, *findings_lines(findings)[:-1]])


def _number(each: DestinationStatus, name: str) -> str:
    return capped(getattr(each, name), each.cap_of(name))


def _backlog_text(outlook: Outlook | None) -> str | None:
    if outlook is None or outlook.late_s is None:
        return None
    return f"{counted(outlook.jobs, 'job')}, the oldest {duration(outlook.late_s)} late; {outlook.sentence}"


def _configuration(configured: Configured) -> list[tuple[str, str | None]]:
    retry, total = configured.retry, configured.max_in_flight_total
    in_flight = f"{configured.max_in_flight} for each replica" + (f", {total} for all" if total else "")
    delays = (
        f"after {duration(retry.base_s)}, each time {retry.factor:g} times as long, at most {duration(retry.cap_s)}"
    )
    rates = ((configured.rate_per_s, "for each replica"), (configured.rate_per_s_total, "for all replicas"))
    return [
        ("url", configured.url or None),
        ("deadline", duration(configured.deadline_s)),
        ("max in flight", in_flight),
        ("max per second", ", ".join(f"{rate:g} {whose}" for rate, whose in rates if rate) or "no limit"),
        ("attempts", str(retry.max_attempts)),
        ("retries", delays),
        ("permanent statuses", ", ".join(map(str, configured.permanent_statuses)) or None),
        ("on dead", configured.on_dead),
        ("max age", None if configured.max_age_s is None else duration(configured.max_age_s)),
        ("latest only", ", ".join(configured.latest_only) or None),
        ("filter", configured.filter),
        *((f"request for {escaped(each.topic)}", _request_text(each)) for each in configured.requests),
    ]


def _request_text(form: RequestForm) -> str:
    also = f"; also delivered: {', '.join(map(str, form.also_delivered))}" if form.also_delivered else ""
    content_type = f" as {form.content_type}" if form.content_type else ""
    body = "" if form.body is None else f"; body: {form.body or 'none'}"
    return f"{form.method} {form.path}".strip() + content_type + also + body


def _traffic_text(traffic: Traffic | None) -> str:
    if traffic is None:
        return "no attempt"
    _attempts, success, median, slowest = _traffic_cells(traffic)
    return f"{counted(traffic.attempts, 'attempt')}: {success} successful, median {median}, 99 % within {slowest}"


def _traffic_row(name: str, each: DestinationStatus | EndpointSummary) -> tuple[str, ...]:
    return (name, *_traffic_cells(each.last_5_min), *_traffic_cells(each.last_hour))


def _traffic_cells(traffic: Traffic | None) -> tuple[str, ...]:
    if traffic is None:
        return ("0", "-", "-", "-")
    times = ("-" if seconds is None else f"{seconds:.3f}s" for seconds in (traffic.p50_s, traffic.p99_s))
    return (str(traffic.attempts), f"{100 * traffic.success_ratio:.1f}%", *times)


def _discards(each: DestinationStatus) -> tuple[str, ...]:
    return (each.name, *(str(each.discarded_last_hour.get(reason, 0)) for reason in DISCARD_REASONS))


def _lane_row(lane: WaitingLane, cap: int) -> tuple[str, ...]:
    name = f"{lane.destination} {escaped(lane.entity_key)}"
    return (name, str(lane.holder), lane.why, capped(lane.behind, cap), duration(lane.age_s))


def _status_row(each: DestinationStatus, failing: Collection[str]) -> tuple[str, ...]:
    oldest = "-" if each.oldest_due_age_s is None else duration(each.oldest_due_age_s)
    return (
        each.name,
        _number(each, "due"),
        oldest,
        _number(each, "later"),
        _number(each, "running"),
        _number(each, "blocked"),
        _number(each, "dead"),
        _number(each, "standing_lanes"),
        f"{each.done_per_s:.1f}" + ("+" if "done_per_s" in each.capped else ""),
        escaped(_remark(each, failing) or ""),
    )
