"""Formats results: aligned tables and sentences for people, one JSON object per line for machines."""

import dataclasses
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from relay.model.endpoint import EndpointLabel, is_endpoint
from relay.model.job_state import FailedAttempt, JobState
from relay.operator.audit import Operation
from relay.operator.check.finding import Finding
from relay.operator.dead_letters import BEHIND_CAP, DeadLetterDetails
from relay.operator.jobs import JobDetails
from relay.operator.listing import ListedJob
from relay.operator.registry import Paused, Synced
from relay.operator.route import Routed
from relay.operator.tail import EndedAttempt
from relay.operator.timeline import Moment
from relay.rules.discard import described
from relay.rules.operations.report import Report
from relay.rules.operations.summary import JobSummary
from relay.text.counts import by_name, counted
from relay.text.escaping import escaped, printable_json
from relay.text.json_text import write_json
from relay.text.times import TimeRange, instant

if TYPE_CHECKING:
    from relay.operator.ping import Pinged  # imports HTTP; see relay.cli.main.run

_COLOURS = {"ok": "green", "warning": "yellow", "fault": "red"}
# A tenant writes the description of its endpoint, and a long one would push every other column aside.
_LONGEST_DESCRIPTION = 40


def as_json(value: Any, time_range: TimeRange | None = None) -> str:
    """Returns a dataclass as JSON on one line, with times in ISO 8601 (UTC) and durations in seconds.

    The range that selected it, if any, is added as `range`.
    """
    fields = dataclasses.asdict(value)
    if time_range is not None:
        fields["range"] = dataclasses.asdict(time_range)
    return printable_json(write_json(fields, default=_json_value, ensure_ascii=False))


def _json_value(value: object) -> str:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")


def finding_text(finding: Finding) -> str:
    """A line of `relay check`."""
    level = click.style(f"{finding.level:7}", fg=_COLOURS[finding.level])
    return f"{level} {finding.subject}: {escaped(finding.sentence)}"


def sync_text(synced: Synced) -> str:
    """The changes of `relay sync`, and what an operator still has to decide."""
    lines = [
        f"{word}: {', '.join(names) or 'no change'}"
        for word, names in (("registered", synced.registered), ("retired", synced.retired))
    ]
    lines += ["endpoints: the catalogue and the settings are written"] if synced.catalogue else []
    lines += [
        f"{name} is registered but not configured; `relay sync --retire {name}` stops routing to it"
        for name in synced.not_configured
    ]
    lines += [each.sentence for each in synced.left]
    lines += [each.sentence for each in synced.inherited]
    return "\n".join(lines)


def paused_text(destination: str, paused: Paused) -> str:
    """The pause that holds now, and the one that it replaced."""
    until = f" until {instant(paused.until)}" if paused.until else ""
    parts = [f"{destination} {'is' if paused.changed else 'was already'} paused{until}"]
    if paused.backfilled:
        parts.append("its backfill does not end this pause, and nothing is sent before the backfill ends")
    if paused.changed and paused.earlier_why is not None:
        parts.append(f"this replaces the earlier pause: {escaped(paused.earlier_why)}")
    return "; ".join([*parts, f"`relay resume {destination}` resumes deliveries"])


def capped(number: int, cap: int) -> str:
    """Returns a count, with a + if it has reached its cap."""
    return f"{number}+" if number >= cap else str(number)


def job_text(shown: JobDetails) -> str:
    """The reason why a job is not delivered, its row, its lane's holder, and what happened to it."""
    job = shown.job
    name = f"job {job.id} for {job.destination}" if job.destination else f"job {job.id}"
    lines = [click.style(escaped(f"{name}: {shown.why}"), bold=True), ""]
    lines += table([(f"  {name}", escaped(str(value))) for name, value in _facts(job) if value is not None])
    head = ("  AT", "TOOK", "REPLICA", "TRACE", "EVENT")
    lines += ["", *table([head, *(_moment_row(each) for each in shown.timeline)]), *_responses(job.failures)]
    if shown.content is not None:
        lines += ["", *(f"  {name}: {escaped(value)}" for name, value in shown.content.headers.items())]
        lines.append(f"  {escaped(shown.content.text) if shown.content.text is not None else shown.content.base64}")
    return "\n".join(lines)


def _facts(job: JobState) -> list[tuple[str, object]]:
    holder = job.holder
    held_by = "this job" if holder and holder.id == job.id else f"job {holder.id}, {holder.status}" if holder else None
    return [
        ("status", job.status),
        ("tenant", job.tenant),
        ("topic", job.topic),
        ("entity", job.entity_key),
        ("lane held by", held_by),
        ("idempotency key", job.idempotency_key),
        ("attempts", job.attempts),
        ("claims", job.claims if job.claims != job.attempts else None),
        ("priority", job.priority),
        ("due", instant(job.run_at) if job.status in {"pending", "blocked"} else None),
        ("expires", instant(job.expires_at) if job.expires_at else None),
        ("replica", job.locked_by),
        ("redriven", "yes" if job.redrive else None),
        ("rules", "none apply, since it was replayed or redriven" if job.revived and job.expires_at else None),
        ("body", f"{counted(job.body_bytes, 'byte')} of {job.content_type}"),
        ("traceparent", job.traceparent),
    ]


def _moment_row(each: Moment) -> tuple[str, ...]:
    return (
        f"  {instant(each.at) if each.at else 'now'}",
        "-" if each.duration_s is None else f"{each.duration_s:.3f}s",
        escaped(each.replica or "-"),
        each.trace_id or "-",
        escaped(each.event),
    )


def _responses(failures: Sequence[FailedAttempt]) -> list[str]:
    """The start of each distinct response, with the numbers of the attempts that got it."""
    attempts: dict[str, list[str]] = {}
    for each in failures:
        if text := escaped(each.response or "") or each.response_base64:
            attempts.setdefault(text, []).append(str(each.attempt))
    return [
        line
        for text, numbers in attempts.items()
        for line in ("", f"  response to attempt {', '.join(numbers)}:", f"  {text}")
    ]


def jobs_text(jobs: Sequence[ListedJob]) -> str:
    """The table of `relay job list`."""
    head = ("ID", "STATUS", "DESTINATION", "TOPIC", "ENTITY", "ATTEMPTS", "CREATED", "ERROR")
    rows = [
        (
            str(each.id),
            f"discarded: {described(each.discard_reason, each.superseded_by)}" if each.discard_reason else each.status,
            each.destination or "-",
            each.topic,
            escaped(each.entity_key or "-"),
            str(each.attempts),
            instant(each.created_at),
            escaped(each.error or "-"),
        )
        for each in jobs
    ]
    return "\n".join(_jobs_table(head, rows, jobs)) if jobs else "no job matches"


def _jobs_table(
    head: tuple[str, ...], rows: Sequence[tuple[str, ...]], jobs: Sequence[ListedJob | JobSummary]
) -> list[str]:
    """Returns a table with TENANT and ENDPOINT after DESTINATION, each only if one of the jobs has it."""
    added = {
        "TENANT": [job.tenant for job in jobs],
        "ENDPOINT": [_endpoint_text(job.destination, job.endpoint) for job in jobs],
    }
    columns = [[name, *(escaped(cell or "-") for cell in cells)] for name, cells in added.items() if any(cells)]
    at = head.index("DESTINATION") + 1
    return table([(*row[:at], *cells, *row[at:]) for row, *cells in zip([head, *rows], *columns, strict=True)])


def _endpoint_text(destination: str | None, endpoint: EndpointLabel | None) -> str | None:
    if endpoint is None:
        return "(deleted)" if is_endpoint(destination or "") else None
    if len(endpoint.description) > _LONGEST_DESCRIPTION:
        return f"{endpoint.description[: _LONGEST_DESCRIPTION - 3]}..."
    return endpoint.description or endpoint.host


def dead_letters_text(jobs: Sequence[JobSummary], *, limit: int) -> str:
    """The table of `relay dead list`."""
    head = ("ID", "DESTINATION", "TOPIC", "ENTITY", "DEAD SINCE", "ATTEMPTS", "BEHIND", "ERROR")
    lines = _jobs_table(head, [_dead_letter_row(each) for each in jobs], jobs) if jobs else []
    more = f"; there may be more: try --limit {10 * limit}" if len(jobs) == limit else ""
    return "\n".join([*lines, f"{counted(len(jobs), 'dead letter')}{more}"])


def _dead_letter_row(job: JobSummary) -> tuple[str, ...]:
    behind = "-" if job.behind is None else capped(job.behind, BEHIND_CAP)
    return (
        str(job.id),
        job.destination or "-",
        job.topic,
        escaped(job.entity_key or "-"),
        instant(job.finished_at),
        str(job.attempts),
        behind,
        escaped(job.error or "-"),
    )


def dead_letter_text(dead_letter: DeadLetterDetails) -> str:
    """The text of `relay job show`, and how many jobs wait behind the dead letter."""
    if dead_letter.behind is None:
        return job_text(dead_letter)
    return f"{job_text(dead_letter)}\n\n  jobs waiting behind it: {capped(dead_letter.behind, BEHIND_CAP)}"


def bulk_text(report: Report) -> str:
    """The counts of a change of many jobs, or of its dry run."""
    text = f"{report.matched} matched: {report.changed} {'would be ' if report.dry_run else ''}{report.done}"
    if report.destinations:
        text += f" ({by_name(report.destinations)})"
    if report.marked:
        text += f", {report.marked} of them marked Relay-Redrive"
    if report.past_expiry:
        text += f", {report.past_expiry} of them past their expiry"
    return text + (f", {report.refused} refused" if report.refused else "")


def routed_text(routed: Routed) -> str:
    """The counts of `relay route`; for a dry run also a table of the topics."""
    text = f"{routed.routed} {'would be ' if routed.dry_run else ''}routed"
    if routed.destinations:
        text += f" ({by_name(routed.destinations)})"
    text += f", {routed.unrouted} without a subscriber"
    if not routed.dry_run or not routed.topics:
        return text
    by_jobs = sorted(routed.topics.items(), key=lambda each: (-each[1].jobs, each[0]))
    rows = [(topic, str(each.jobs), ", ".join(each.destinations) or "none") for topic, each in by_jobs]
    return "\n".join([*table([("TOPIC", "JOBS", "SUBSCRIBED BY"), *rows]), text])


def operations_text(operations: Sequence[Operation]) -> str:
    """The table of `relay operations`."""
    head = ("AT", "WHO", "VERB", "DESTINATION", "JOB", "DETAIL")
    return "\n".join(table([head, *(_operation_row(each) for each in operations)])) if operations else "no operation"


def _operation_row(each: Operation) -> tuple[str, ...]:
    detail = ", ".join(f"{name}: {value}" for name, value in sorted(each.detail.items()) if value is not False)
    return (
        instant(each.at),
        escaped(each.actor),
        each.verb,
        each.destination or "-",
        "-" if each.job_id is None else str(each.job_id),
        escaped(detail),
    )


def attempt_text(each: EndedAttempt) -> str:
    """A line of `relay tail`."""
    entity = f" {escaped(each.entity_key)}" if each.entity_key else ""
    known_as = ", ".join(filter(None, (each.tenant, _endpoint_text(each.destination, each.endpoint))))
    destination = f"{each.destination} ({escaped(known_as)})" if known_as else each.destination
    line = f"{instant(each.at)} {destination} job {each.job_id} {each.topic}{entity}"
    if each.discard_reason is not None:
        return f"{line}: {click.style(each.error, fg='yellow')}"
    line += f", attempt {each.attempt}"
    if each.error is None:
        return f"{line}: {click.style('delivered', fg='green')}"
    return f"{line}: {click.style(escaped(each.error), fg='red')}"


def ping_text(pinged: "Pinged") -> str:
    """The outcome of a test delivery, what it means, and the start of the response."""
    start = f"{pinged.destination}, after {pinged.duration_s:.3f} s"
    if pinged.delivered:
        outcome = click.style(f"{start}: delivered, status {pinged.status}", fg="green")
    else:
        detail = escaped(pinged.detail or "")
        outcome = click.style(f"{start}: not delivered, {pinged.error_class}: {detail}", fg="red")
    response = [f"response: {escaped(pinged.response)}"] if pinged.response else []
    return "\n".join([outcome, escaped(pinged.advice), *response])


def table(rows: Sequence[tuple[str, ...]]) -> list[str]:
    """Returns the lines of a table with aligned columns."""
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]
