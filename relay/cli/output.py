"""Formats command results as human-readable text and tables, or as one JSON object per line."""

import dataclasses
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from relay.cli.printing import OUTPUT_CONTEXT, print_text, scope_commands
from relay.operator.bulk.report import Report
from relay.operator.bulk.route import Routed
from relay.operator.check_result import CheckResult
from relay.operator.destinations.registry import PauseResult
from relay.operator.status.audit_log import Operation
from relay.text.counts import format_counts, pluralize
from relay.text.escaping import printable, printable_json
from relay.text.json_text import write_json
from relay.text.times import TimeRange, format_time
from relay.text.values import format_value

if TYPE_CHECKING:
    from relay.operator.trials.ping import Pinged  # avoids loading the HTTP client at startup

_LEVEL_COLORS = {"ok": "green", "warning": "yellow", "fault": "red"}


def as_json(value: Any, time_range: TimeRange | None = None, *, database: str = "") -> str:
    """Returns a dataclass as JSON on one line, with times in ISO 8601 (UTC) and durations in seconds.

    `time_range`, if given, is added under the key `range`. With multiple databases, the key `database` is added too;
    its value defaults to the database of the current output context.
    """
    fields = dataclasses.asdict(value)
    if time_range is not None:
        fields["range"] = dataclasses.asdict(time_range)
    name = database or OUTPUT_CONTEXT.get().database
    return json_line({"database": name} | fields if name else fields)


def json_line(fields: Mapping[str, object]) -> str:
    """Serializes `fields` as one line of JSON, with times in ISO 8601 (UTC) and unprintable characters escaped."""
    return printable_json(write_json(fields, default=_json_default, ensure_ascii=False))


def print_result(value: Any, text: str, *, json: bool) -> None:
    """Prints the dataclass `value` as JSON if `json` is true. Otherwise prints `text`."""
    if json:
        click.echo(as_json(value))
    else:
        print_text(text)


def _json_default(value: object) -> str:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")


def check_result_text(check_result: CheckResult) -> str:
    """Formats one result of `relay check` as a line with a colored level."""
    level = click.style(f"{check_result.level:7}", fg=_LEVEL_COLORS[check_result.level])
    return f"{level} {check_result.subject}: {printable(check_result.sentence)}"


def paused_text(destination: str, paused: PauseResult) -> str:
    """Formats the result of `relay pause`, including any earlier pause that the new pause replaced."""
    until = f" until {format_time(paused.until)}" if paused.until else ""
    parts = [f"{destination} {'is' if paused.changed else 'was already'} paused{until}"]
    if paused.backfilled:
        parts.append("this pause continues after the backfill finishes, and nothing is sent during the backfill")
    if paused.changed and paused.earlier_why is not None:
        parts.append(f"this replaces the earlier pause: {printable(paused.earlier_why)}")
    return "; ".join([*parts, scope_commands(f"`relay resume {destination}` resumes deliveries")])


def format_capped(number: int, cap: int | None) -> str:
    """Formats a count, with a trailing `+` if counting stopped at `cap` and the true count may be higher."""
    return f"{number}+" if cap is not None and number >= cap else str(number)


def bulk_text(report: Report) -> str:
    """Formats the job counts of a bulk operation or its dry run."""
    text = f"{report.matched} matched: {report.changed} {'would be ' if report.dry_run else ''}{report.past_tense}"
    if report.destinations:
        text += f" ({format_counts(report.destinations)})"
    if report.marked:
        text += f", {report.marked} of them marked Relay-Redrive"
    if report.past_expiry:
        text += f", {report.past_expiry} of them past their expiry"
    if report.timers:
        text += f", {pluralize(report.timers, 'timer')} {'would be ' if report.dry_run else ''}deleted"
    return text + (f", {report.refused} refused" if report.refused else "")


def routed_text(routed: Routed) -> str:
    """Formats the job counts of `relay route`. A dry run also gets a table of topics and their subscribers."""
    text = f"{routed.routed} {'would be ' if routed.dry_run else ''}routed"
    if routed.destinations:
        text += f" ({format_counts(routed.destinations)})"
    text += f", {routed.unrouted} without a subscriber"
    if routed.skipped:
        text += f", {routed.skipped} skipped"
    if not routed.dry_run or not routed.topics:
        return text
    by_jobs = sorted(routed.topics.items(), key=lambda item: (-item[1].jobs, item[0]))
    rows = [(topic, str(stats.jobs), ", ".join(stats.destinations) or "none") for topic, stats in by_jobs]
    return "\n".join([*table([("TOPIC", "JOBS", "SUBSCRIBED BY"), *rows]), text])


def operations_text(operations: Sequence[Operation]) -> str:
    """Formats audit log entries as the table that `relay operations` prints."""
    header = ("AT", "WHO", "VERB", "DESTINATION", "JOB", "DETAIL")
    return (
        "\n".join(table([header, *(_operation_row(operation) for operation in operations)]))
        if operations
        else "no operations"
    )


def _operation_row(operation: Operation) -> tuple[str, ...]:
    detail = ", ".join(
        f"{name}: {format_value(value)}" for name, value in sorted(operation.detail.items()) if value is not False
    )
    return (
        format_time(operation.at),
        printable(operation.actor),
        operation.verb,
        operation.destination or "-",
        "-" if operation.job_id is None else str(operation.job_id),
        printable(detail),
    )


def ping_text(pinged: Pinged) -> str:
    """Formats the result of `relay ping`: the outcome, an explanation, and the start of the response body."""
    method = "" if pinged.method == "POST" else f" {pinged.method}"
    prefix = f"{pinged.destination},{method} after {pinged.duration_s:.3f} s"
    if pinged.delivered:
        result = "reachable" if pinged.method == "OPTIONS" else "delivered"
        outcome = click.style(f"{prefix}: {result}, status {pinged.status}", fg="green")
    else:
        detail = printable(pinged.detail or "")
        outcome = click.style(f"{prefix}: not delivered, {pinged.error_class}: {detail}", fg="red")
    response = [f"response: {printable(pinged.response)}"] if pinged.response else []
    return "\n".join([outcome, printable(pinged.advice), *response])


def table(rows: Sequence[tuple[str, ...]]) -> list[str]:
    """Returns the lines of a table with aligned columns."""
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]
