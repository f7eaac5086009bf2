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
#: The headers of the cells that `number_cells` returns.
NUMBER_COLUMNS = ("LAST DELIVERY", "RATE", "WAITING", "OLDEST", "DEAD")
# Display labels for the fields of `JobBreakdown`, in the same order.
_BREAKDOWN_LABELS = ("pending", "running", "retrying", "blocked", "scheduled")
_TONE_COLORS = {"bad": "red", "warn": "yellow", "good": "green"}
_MAX_KEY_LENGTH = 40
_STALE_COUNT_AGE_S = 120.0


def status_text(status: Status, *, details: bool = False) -> str:
    """Formats `relay status`: the findings, the destination table, the longest-waiting entities and the replicas."""
    rows = build_rows(status.destinations, status.endpoints, status.findings)
    lines = destination_lines(rows) or [scope_commands(_UNREGISTERED)]
    if status.reaches_cap and (age_s := status.count_age_s or 0.0) > _STALE_COUNT_AGE_S:
        lines.append(f"counts and delays for large backlogs were measured {format_duration(age_s)} ago")
    if status.endpoints and status.endpoints.counts.failing:
        lines.append(scope_commands(_FAILING_ENDPOINTS))
    lines += map(scope_commands, [*timer_lines([status]), *capture_lines([status])])
    lanes = [_lane_row(lane, status.cap) for lane in status.lanes if details or (lane.behind and lane.age_s >= LATE_S)]
    return join_sections(
        findings_lines(status.findings),
        lines,
        *(detail_sections(status) if details else ()),
        table_if_rows(("LONGEST-WAITING ENTITIES", "WAITS FOR", "WHY", "BEHIND", "AGE"), lanes),
        [_sleep_line(status.asleep) if status.asleep else _replicas_line(status)],
    )


def timer_lines(statuses: Sequence[Status]) -> list[str]:
    """Returns a line with the next timer's due time, if there is a timer. The job counts do not include timers."""
    times = [status.next_timer_at for status in statuses if status.next_timer_at]
    return [f"the next timer is due at {format_time(min(times))}; see `relay timer list`"] if times else []


def capture_lines(statuses: Sequence[Status]) -> list[str]:
    """Returns a line with the age of the query captures' oldest unhandled change, which is not a job yet."""
    lags = [(lag_s, name) for status in statuses for name, lag_s in status.capture_lag_s.items() if lag_s]
    if not lags:
        return []
    lag_s, name = max(lags)
    return [f"the oldest unhandled change of the capture {name} is {format_duration(lag_s)} old; see `relay capture`"]


def join_sections(*parts: Sequence[str]) -> str:
    """Joins sections of lines with a blank line between them, skipping empty sections."""
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def table_if_rows(header: tuple[str, ...], body: Sequence[tuple[str, ...]]) -> list[str]:
    """Returns the lines of a table, or an empty list if `body` has no rows."""
    return table([header, *body]) if body else []


def destination_lines(rows: Sequence[DestinationRow]) -> list[str]:
    """Formats the destination table. A row's note goes on a separate line, so that it does not widen a column."""
    body = [
        (printable(row.name), row.state, *number_cells(row), row.drain_eta.text if row.drain_eta else "-")
        for row in rows
    ]
    header, *uncolored = table([("DESTINATION", "STATE", *NUMBER_COLUMNS, "BACKLOG"), *body])
    lines, state_offset = [header], header.index("STATE")
    for line, row in zip(uncolored, rows, strict=True):
        lines.append(
            line[:state_offset]
            + click.style(row.state, fg=_TONE_COLORS.get(row.tone))
            + line[state_offset + len(row.state) :]
        )
        lines += [f"  {printable(row.note)}"] if row.note else []
    return lines if rows else []


def number_cells(row: DestinationRow) -> tuple[str, ...]:
    """Returns a row's values for the columns in `NUMBER_COLUMNS`."""
    return row.delivered, row.rate, str(row.waiting), row.late or "-", str(row.dead)


def detail_sections(status: Status) -> list[list[str]]:
    """Returns the additional sections that `relay status --details` prints. A section may be empty."""
    destinations = status.destinations
    states = [
        (destination.name, *_breakdown_cells(destination)) for destination in destinations if destination.unfinished
    ]
    errors = [
        (
            destination.name,
            format_time(error.at),
            error.trace_id or "-",
            printable(f"{error.error_class}: {error.detail}"),
        )
        for destination in destinations
        if (error := destination.last_error)
    ]
    attempts = [
        (name, period, attempts_text(traffic))
        for name, stats in (
            *((destination.name, destination) for destination in destinations),
            (ALL_ENDPOINTS, status.endpoints),
        )
        if stats and stats.last_hour
        for period, traffic in (("last 5 minutes", stats.last_5_min), ("last hour", stats.last_hour))
    ]
    discards = [_discards_row(destination) for destination in destinations if destination.discarded_last_hour]
    return [
        table_if_rows(("JOBS", *map(str.upper, _BREAKDOWN_LABELS)), states),
        [f"counted at {format_time(status.counted_at)}"] if status.counted_at and status.reaches_cap else [],
        table_if_rows(("LAST ERROR", "AT", "TRACE", "ERROR"), errors),
        table_if_rows(("ATTEMPTS", "PERIOD", "RESULT"), attempts),
        table_if_rows(("DISCARDED IN THE LAST HOUR", *map(str.upper, RULE_REASONS)), discards),
    ]


def _breakdown_cells(status: DestinationStatus) -> list[str]:
    return ["not known" if number is None else str(number) for number in break_down_jobs(status)]


def _replicas_line(status: Status) -> str:
    replicas = [
        f"{printable(replica.name)} ({replica.version}, {format_duration(replica.connected_s)})"
        for replica in status.replicas
    ]
    return f"replicas: {', '.join(replicas) or 'none connected'}"


def _sleep_line(sleep: Asleep) -> str:
    visitor = printable(f"{sleep.seen_by} ({sleep.version})")
    return (
        f"asleep: last seen {format_duration(sleep.seen_age_s)} ago by {visitor}; "
        f"replicas visit this database every {exact_duration(sleep.every_s)}"
    )


def destination_text(view: DestinationView, counted_at: datetime | None, findings: Sequence[Finding]) -> str:
    """Formats one destination's findings, status and configuration for `relay status DESTINATION`."""
    status, configured = view.status, view.configured
    [row], error = build_rows([status], None, findings), status.last_error
    *parts, scheduled = zip(_BREAKDOWN_LABELS, _breakdown_cells(status), strict=True)
    fields = [
        ("state", row.note if row.note.startswith(row.state) else ", ".join(filter(None, (row.state, row.note)))),
        ("last delivery", row.delivered),
        ("rate", row.rate),
        ("waiting", str(row.waiting)),
        *((f"  {name}", number) for name, number in parts if row.waiting.value),
        ("oldest", row.late),
        ("backlog", row.drain_eta.text if row.drain_eta else None),
        scheduled,
        ("dead", str(row.dead)),
        ("counted at", format_time(counted_at) if counted_at else None),
        ("last error", f"{format_time(error.at)} {error.error_class}: {error.detail}" if error else None),
        ("trace", error.trace_id if error else None),
        ("last 5 minutes", attempts_text(status.last_5_min)),
        ("last hour", attempts_text(status.last_hour)),
        ("discarded in the last hour", format_counts(status.discarded_last_hour) or None),
        *(_configuration_rows(configured) if configured else [("configuration", "none on this machine")]),
    ]
    lines = table([(f"  {name}", printable(text)) for name, text in fields if text is not None])
    return join_sections(findings_lines(findings), [status.name, *lines])


def _configuration_rows(configured: Configured) -> list[tuple[str, str | None]]:
    retry, total = configured.retry, configured.max_in_flight_total
    in_flight = f"{configured.max_in_flight} per replica" + (f", {total} in total" if total else "")
    first, longest = exact_duration(retry.base_s), exact_duration(retry.cap_s)
    delays = f"after {first}, backoff factor {exact_number(retry.factor)}, maximum delay {longest}"
    rates = ((configured.rate_per_s, "per replica"), (configured.rate_per_s_total, "in total"))
    return [
        ("url", configured.url or None),
        ("deadline", exact_duration(configured.deadline_s)),
        ("max in flight", in_flight),
        ("max per second", ", ".join(f"{exact_number(rate)} {scope}" for rate, scope in rates if rate) or "no limit"),
        ("attempts", str(retry.max_attempts)),
        ("retries", delays),
        ("early tries", _early_tries_text(configured.early_off_by)),
        ("success statuses", ", ".join(map(str, configured.success_statuses)) or None),
        ("success when", configured.success_when),
        ("store responses", "yes" if configured.store_responses else None),
        ("rate limit statuses", ", ".join(map(str, configured.rate_limit_statuses)) or None),
        ("permanent statuses", ", ".join(map(str, configured.permanent_statuses)) or None),
        ("on dead", configured.on_dead),
        ("max age", None if configured.max_age_s is None else exact_duration(configured.max_age_s)),
        ("latest only", ", ".join(configured.latest_only) or None),
        ("filter", configured.filter),
        *(row for template in configured.requests for row in _request_rows(template)),
    ]


def _early_tries_text(keys: Sequence[str]) -> str | None:
    if "early" in keys:
        return "off, because retry.early is false"
    named = ", ".join(f"retry.{key}" for key in keys)
    return f"off, because the configuration sets {named}; `retry.early: true` turns them on" if keys else None


def _request_rows(request: RequestForm) -> list[tuple[str, str | None]]:
    return [
        (f"request for {printable(request.topic)}", _request_text(request)),
        ("  when", request.when),
        ("  otherwise", _request_text(request.otherwise) if request.otherwise else None),
    ]


def _request_text(request: RequestBranch) -> str:
    success_rules = f"; also delivered: {', '.join(map(str, request.also_delivered))}" if request.also_delivered else ""
    success_rules += f"; success when: {request.success_when}" if request.success_when else ""
    content_type = f" as {request.content_type}" if request.content_type else ""
    body = "" if request.body is None else f"; body: {request.body or 'none'}"
    return f"{request.method} {request.path}".strip() + content_type + success_rules + body


def _discards_row(status: DestinationStatus) -> tuple[str, ...]:
    return (status.name, *(str(status.discarded_last_hour.get(reason, 0)) for reason in RULE_REASONS))


def _lane_row(lane: WaitingLane, cap: int) -> tuple[str, ...]:
    key, half = printable(lane.entity_key), _MAX_KEY_LENGTH // 2
    name = f"{lane.destination} {key if len(key) <= _MAX_KEY_LENGTH else f'{key[:half]}…{key[1 - half :]}'}"
    why = RETRYING.text.lower() if lane.why == "backoff" else lane.why
    return (name, f"job {lane.holder}", why, format_capped(lane.behind, cap), format_duration(lane.age_s))
