"""Formats the tables of `relay status`."""

from collections.abc import Sequence
from datetime import datetime

import click

from relay.cli.findings_output import findings_lines
from relay.cli.output import format_capped, table
from relay.cli.printing import scope_commands
from relay.model.discard import RULE_REASONS
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import Finding
from relay.multidb.sleep_status import Asleep
from relay.operator.destinations.configured import Configured, DestinationView, RequestBranch, RequestForm
from relay.operator.findings.destination_rules import LATE_S
from relay.operator.status.snapshot import DestinationStatus, Status, WaitingLane
from relay.operator.status.table import DestinationRow, attempts_text, break_down_jobs, build_rows
from relay.rules.state_labels import RETRYING
from relay.text.counts import exact_number, format_counts
from relay.text.escaping import printable
from relay.text.times import exact_duration, format_duration, format_time

_UNREGISTERED = "no destination is registered: run `relay sync` to register the configured destinations"
_FAILING_ENDPOINTS = "run `relay endpoint list --state failing` to see the failing endpoints and their errors"
#: The columns of `number_cells`.
NUMBER_COLUMNS = ("LAST DELIVERY", "RATE", "WAITING", "OLDEST", "DEAD")
# The fields of a `Split`.
_SPLIT = ("pending", "running", "retrying", "blocked", "scheduled")
_COLOURS = {"bad": "red", "warn": "yellow", "good": "green"}
_LONGEST_KEY = 40
_OLD_COUNT_S = 120.0


def status_text(status: Status, *, details: bool = False) -> str:
    """The findings, the table of destinations, the entities that are late, and the replicas."""
    found = build_rows(status.destinations, status.endpoints, status.findings)
    lines = destination_lines(found) or [scope_commands(_UNREGISTERED)]
    if status.reaches_cap and (age_s := status.count_age_s or 0.0) > _OLD_COUNT_S:
        lines.append(f"counts and delays for large backlogs were measured {format_duration(age_s)} ago")
    if status.endpoints and status.endpoints.counts.failing:
        lines.append(scope_commands(_FAILING_ENDPOINTS))
    lines += map(scope_commands, timer_lines([status]))
    lanes = [_lane_row(each, status.cap) for each in status.lanes if details or (each.behind and each.age_s >= LATE_S)]
    return join_sections(
        findings_lines(status.findings),
        lines,
        *(detail_sections(status) if details else ()),
        table_if_rows(("LONGEST-WAITING ENTITIES", "WAITS FOR", "WHY", "BEHIND", "AGE"), lanes),
        [_sleep_line(status.asleep) if status.asleep else _replicas_line(status)],
    )


def timer_lines(statuses: Sequence[Status]) -> list[str]:
    """Says that timers wait in these databases, since no number of the tables includes them."""
    times = [each.next_timer_at for each in statuses if each.next_timer_at]
    return [f"the next timer is due at {format_time(min(times))}; see `relay timer list`"] if times else []


def join_sections(*parts: Sequence[str]) -> str:
    """Joins those groups of lines that are not empty."""
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def table_if_rows(head: tuple[str, ...], body: Sequence[tuple[str, ...]]) -> list[str]:
    """Returns the lines of a table; nothing without a row."""
    return table([head, *body]) if body else []


def destination_lines(found: Sequence[DestinationRow]) -> list[str]:
    """The table of destinations. A note has a line of its own, so that it widens nothing."""
    body = [
        (printable(row.name), row.state, *number_cells(row), row.drain_eta.text if row.drain_eta else "-")
        for row in found
    ]
    head, *plain = table([("DESTINATION", "STATE", *NUMBER_COLUMNS, "BACKLOG ENDS"), *body])
    lines, at = [head], head.index("STATE")
    for line, row in zip(plain, found, strict=True):
        lines.append(line[:at] + click.style(row.state, fg=_COLOURS.get(row.tone)) + line[at + len(row.state) :])
        lines += [f"  {printable(row.note)}"] if row.note else []
    return lines if found else []


def number_cells(row: DestinationRow) -> tuple[str, ...]:
    """Returns the cells of `NUMBER_COLUMNS`."""
    return row.delivered, row.rate, str(row.waiting), row.late or "-", str(row.dead)


def detail_sections(status: Status) -> list[list[str]]:
    """The sections of --details, some of which may be empty."""
    all_of = status.destinations
    states = [(each.name, *_split_cells(each)) for each in all_of if each.unfinished]
    errors = [
        (each.name, format_time(error.at), error.trace_id or "-", printable(f"{error.error_class}: {error.detail}"))
        for each in all_of
        if (error := each.last_error)
    ]
    attempts = [
        (name, period, attempts_text(traffic))
        for name, each in (*((each.name, each) for each in all_of), (ALL_ENDPOINTS, status.endpoints))
        if each and each.last_hour
        for period, traffic in (("last 5 minutes", each.last_5_min), ("last hour", each.last_hour))
    ]
    discards = [_discards(each) for each in all_of if each.discarded_last_hour]
    return [
        table_if_rows(("JOBS", *map(str.upper, _SPLIT)), states),
        [f"counted at {format_time(status.counted_at)}"] if status.counted_at and status.reaches_cap else [],
        table_if_rows(("LAST ERROR", "AT", "TRACE", "ERROR"), errors),
        table_if_rows(("ATTEMPTS", "PERIOD", "RESULT"), attempts),
        table_if_rows(("DISCARDED IN THE LAST HOUR", *map(str.upper, RULE_REASONS)), discards),
    ]


def _split_cells(each: DestinationStatus) -> list[str]:
    return ["not known" if number is None else str(number) for number in break_down_jobs(each)]


def _replicas_line(status: Status) -> str:
    replicas = [
        f"{printable(each.name)} ({each.version}, {format_duration(each.connected_s)})" for each in status.replicas
    ]
    return f"replicas: {', '.join(replicas) or 'none connected'}"


def _sleep_line(sleep: Asleep) -> str:
    visitor = printable(f"{sleep.seen_by} ({sleep.version})")
    return (
        f"asleep: last seen {format_duration(sleep.seen_age_s)} ago by {visitor}; "
        f"replicas visit this database every {exact_duration(sleep.every_s)}"
    )


def destination_text(view: DestinationView, counted_at: datetime | None, findings: Sequence[Finding]) -> str:
    """The output of `relay status NAME`."""
    status, configured = view.status, view.configured
    [row], error = build_rows([status], None, findings), status.last_error
    *parts, scheduled = zip(_SPLIT, _split_cells(status), strict=True)
    facts = [
        ("state", row.note if row.note.startswith(row.state) else ", ".join(filter(None, (row.state, row.note)))),
        ("last delivery", row.delivered),
        ("rate", row.rate),
        ("waiting", str(row.waiting)),
        *((f"  {name}", number) for name, number in parts if row.waiting.value),
        ("oldest", row.late),
        ("backlog ends", row.drain_eta.text if row.drain_eta else None),
        scheduled,
        ("dead", str(row.dead)),
        ("counted at", format_time(counted_at) if counted_at else None),
        ("last error", f"{format_time(error.at)} {error.error_class}: {error.detail}" if error else None),
        ("trace", error.trace_id if error else None),
        ("last 5 minutes", attempts_text(status.last_5_min)),
        ("last hour", attempts_text(status.last_hour)),
        ("discarded in the last hour", format_counts(status.discarded_last_hour) or None),
        *(_configuration(configured) if configured else [("configuration", "none on this machine")]),
    ]
    lines = table([(f"  {name}", printable(text)) for name, text in facts if text is not None])
    return join_sections(findings_lines(findings), [status.name, *lines])


def _configuration(configured: Configured) -> list[tuple[str, str | None]]:
    retry, total = configured.retry, configured.max_in_flight_total
    in_flight = f"{configured.max_in_flight} per replica" + (f", {total} in total" if total else "")
    first, longest = exact_duration(retry.base_s), exact_duration(retry.cap_s)
    delays = f"after {first}, backoff factor {exact_number(retry.factor)}, maximum delay {longest}"
    rates = ((configured.rate_per_s, "per replica"), (configured.rate_per_s_total, "in total"))
    return [
        ("url", configured.url or None),
        ("deadline", exact_duration(configured.deadline_s)),
        ("max in flight", in_flight),
        ("max per second", ", ".join(f"{exact_number(rate)} {whose}" for rate, whose in rates if rate) or "no limit"),
        ("attempts", str(retry.max_attempts)),
        ("retries", delays),
        ("early tries", _why_no_early_tries(configured.early_off_by)),
        ("success statuses", ", ".join(map(str, configured.success_statuses)) or None),
        ("success when", configured.success_when),
        ("store responses", "yes" if configured.store_responses else None),
        ("rate limit statuses", ", ".join(map(str, configured.rate_limit_statuses)) or None),
        ("permanent statuses", ", ".join(map(str, configured.permanent_statuses)) or None),
        ("on dead", configured.on_dead),
        ("max age", None if configured.max_age_s is None else exact_duration(configured.max_age_s)),
        ("latest only", ", ".join(configured.latest_only) or None),
        ("filter", configured.filter),
        *(row for each in configured.requests for row in _request_rows(each)),
    ]


def _why_no_early_tries(keys: Sequence[str]) -> str | None:
    if "early" in keys:
        return "off, because retry.early is false"
    named = ", ".join(f"retry.{key}" for key in keys)
    return f"off, because the configuration sets {named}; `retry.early: true` turns them on" if keys else None


def _request_rows(form: RequestForm) -> list[tuple[str, str | None]]:
    return [
        (f"request for {printable(form.topic)}", _request_text(form)),
        ("  when", form.when),
        ("  otherwise", _request_text(form.otherwise) if form.otherwise else None),
    ]


def _request_text(form: RequestBranch) -> str:
    also = f"; also delivered: {', '.join(map(str, form.also_delivered))}" if form.also_delivered else ""
    also += f"; success when: {form.success_when}" if form.success_when else ""
    content_type = f" as {form.content_type}" if form.content_type else ""
    body = "" if form.body is None else f"; body: {form.body or 'none'}"
    return f"{form.method} {form.path}".strip() + content_type + also + body


def _discards(each: DestinationStatus) -> tuple[str, ...]:
    return (each.name, *(str(each.discarded_last_hour.get(reason, 0)) for reason in RULE_REASONS))


def _lane_row(lane: WaitingLane, cap: int) -> tuple[str, ...]:
    key, half = printable(lane.entity_key), _LONGEST_KEY // 2
    name = f"{lane.destination} {key if len(key) <= _LONGEST_KEY else f'{key[:half]}…{key[1 - half :]}'}"
    why = RETRYING.text.lower() if lane.why == "backoff" else lane.why
    return (name, f"job {lane.holder}", why, format_capped(lane.behind, cap), format_duration(lane.age_s))
