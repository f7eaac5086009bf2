"""Formats jobs, dead letters and delivery attempts as human-readable text."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import click

from relay.cli.output import format_capped, table
from relay.cli.printing import OUTPUT_CONTEXT, scope_commands
from relay.model.destination import RetryLimits
from relay.model.endpoints import PREFIX, EndpointLabel, is_endpoint
from relay.model.job_state import JobState
from relay.operator.bulk.dead_letters import BEHIND_CAP, DeadLetterDetails
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.dead_groups import DeadGroup
from relay.operator.jobs.request import JobRequest
from relay.operator.jobs.retry_outlook import describe_failures, describe_giving_up
from relay.operator.jobs.search.listing import ListedJob
from relay.operator.jobs.single import JobDetails
from relay.operator.jobs.tail import EndedAttempt
from relay.operator.jobs.timeline import ResponseGroup, collapse_timeline, group_responses, producer_trace_id
from relay.operator.jobs.traces import span_search
from relay.operator.timeline.wording import attempts_left, delivery_latency_s, format_elapsed, pruned_note
from relay.rules.matching.discard import describe_discard
from relay.rules.state_labels import state_label
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_time

# Endpoint descriptions are truncated to this length in tables, because tenants can write very long descriptions.
_MAX_DESCRIPTION_LENGTH = 40
# If a job waited only for these reasons, the table of waits is omitted, because the history table already shows them.
_REASONS_IN_HISTORY = frozenset({"failures", "dead", "redrive", "replay"})


def scope_job_commands(details: JobDetails) -> JobDetails:
    """Returns `details` with --database added to any command that the job's status explanation (`why`) suggests."""
    why = scope_commands(details.why)
    timeline = [replace(entry, event=why) if entry.event == details.why else entry for entry in details.timeline]
    return replace(details, why=why, timeline=timeline)


def job_text(details: JobDetails, retry_limits: Mapping[str, RetryLimits]) -> str:
    """Formats a job's summary, latest response, fields and history for `relay job show`.

    `retry_limits` comes from `Settings.retry_limits`.
    """
    job = details.job
    name = f"job {job.id} for {job.destination}" if job.destination else f"job {job.id}"
    destination = job.destination or ""
    limits = retry_limits.get(PREFIX if is_endpoint(destination) else destination)
    summary = "; ".join(filter(None, (describe_failures(job), details.why)))
    lines = [click.style(printable(f"{name}: {summary}"), bold=True)]
    if giving_up := describe_giving_up(job, limits):
        lines.append(click.style(giving_up, bold=True))
    lines.append("")
    responses = group_responses(job)
    if latest := next((request for request in reversed(job.story.requests) if request.outcome != "running"), None):
        body = responses.pop() if responses and latest.number in responses[-1].numbers else None
        status = latest.status or ("none" if latest.error else "not recorded")
        lines += [*_response_lines(f"latest response: {status}", body), ""]
    lines += table(
        [(f"  {name}", printable(str(value))) for name, value in _job_fields(details, limits) if value is not None]
    )
    lines += [*_wait_lines(job), *_history_lines(details)]
    for group in responses:
        lines += ["", *_response_lines(f"response to {group.requests}:", group)]
    if details.content is not None:
        lines += ["", *(f"  {name}: {printable(value)}" for name, value in details.content.headers.items())]
        lines.append(
            f"  {printable(details.content.text) if details.content.text is not None else details.content.base64}"
        )
    if details.request and (body_text := request_body_text(details.request)):
        lines += ["", "  request with the current configuration:", f"  {body_text}"]
    return "\n".join(lines)


def _response_lines(heading: str, response: ResponseGroup | None) -> list[str]:
    if response is None:
        return [f"  {heading}"]
    return [f"  {heading}", f"  {'' if response.is_text else 'base64: '}{printable(response.body)}"]


def request_line(request: JobRequest) -> str:
    """Formats a request's method and path, plus its content type if the request template sets one."""
    line = f"{request.method} {request.path}".strip() + (f" as {request.content_type}" if request.content_type else "")
    return f"{line} or {request.otherwise}, depending on the payload" if request.otherwise else line


def request_body_text(request: JobRequest) -> str | None:
    """Returns the body rendered from the request template, or the error that would dead-letter the job.

    Returns None if the payload is sent unmodified, or if the payload was not loaded.
    """
    if request.fault:
        return printable(f"would be a dead letter: {request.fault}")
    return None if request.body is None else printable(request.body) or "no body"


def _job_fields(details: JobDetails, limits: RetryLimits | None) -> list[tuple[str, object]]:
    job, request = details.job, details.request
    limit = job.max_attempts or (limits and limits.policy.max_attempts)
    uncounted = " (not every request uses an attempt)" if job.story.has_uncounted_requests else ""
    is_waiting, due = job.status in {"pending", "blocked"}, format_time(job.run_at)
    return [
        ("status", state_label(job.status, job.attempts).text.lower()),
        ("tenant", job.tenant),
        ("topic", job.topic),
        ("entity", job.entity_key),
        ("Relay-Sequence", job.sequence if job.sequence != job.id else None),
        ("request", request and request_line(request)),
        ("idempotency key", job.idempotency_key),
        ("attempts left", attempts_left(job.attempts, limit) + uncounted if is_waiting and limit else None),
        ("priority", job.priority),
        ("due", due if is_waiting and f"scheduled for {due}" not in details.why else None),
        ("expires", format_time(job.expires_at) if job.expires_at else None),
        ("extra header", "Relay-Redrive: true" if job.redrive else None),
        ("rules", "none apply, because the job was replayed or redriven" if job.revived and job.expires_at else None),
        ("body", f"{pluralize(job.body_bytes, 'byte')} of {job.content_type}"),
        ("traceparent", job.traceparent),
        ("search traces", span_search(job.id, OUTPUT_CONTEXT.get().database) if job.status == "done" else None),
    ]


def _wait_lines(job: JobState) -> list[str]:
    """Formats a table of when and why the job waited, unless it would only repeat the summary or the history."""
    story = job.story
    if all(wait.reason in _REASONS_IN_HISTORY for wait in story.waits) or (
        job.status == "done" and len(story.waits) == 1
    ):
        return []
    rows = [
        (
            f"  {format_time(wait.since)}",
            format_elapsed(wait.duration_s) + " so far" * wait.ongoing,
            printable(wait.text),
        )
        for wait in story.waits
    ]
    return ["", *table([("  WAITED FROM", "FOR", "WHY"), *rows])]


def _history_lines(details: JobDetails) -> list[str]:
    """Formats the job's timeline as a table.

    Repeated requests are collapsed into one row, which shows the first request's time and the last request's details.
    """
    rows: list[tuple[str, ...]] = [("  AT", "TOOK", "REPLICA", "TRACE", "EVENT")]
    seen_traces = {None, producer_trace_id(details.job)}
    # Skip the timeline entry without a timestamp: it describes the current state, which the summary already shows.
    for entry in collapse_timeline(details.job, [moment for moment in details.timeline if moment.at]):
        first, last = entry.moments[0], entry.moments[-1]
        rows.append(
            (
                f"  {format_time(first.at)}",
                "-" if last.duration_s is None else format_elapsed(last.duration_s),
                printable(last.replica or "-"),
                "-" if last.trace_id in seen_traces else str(last.trace_id),
                printable(entry.event) + (f", last at {format_time(last.at)}" if last is not first else ""),
            )
        )
        seen_traces.add(last.trace_id)
    if all(row[3] == "-" for row in rows[1:]):
        rows = [(*row[:3], row[4]) for row in rows]
    note = pruned_note(details.job.story)
    return ["", *table(rows), *([f"  {note}"] if note else [])]


def jobs_text(jobs: Sequence[ListedJob]) -> str:
    """Formats jobs as the table that `relay job list` prints."""
    header = ("ID", "STATUS", "DESTINATION", "TOPIC", "ENTITY", "ATTEMPTS", "CREATED", "TOOK", "ERROR")
    rows = [
        (
            str(job.id),
            _status_text(job),
            job.destination or "-",
            job.topic,
            printable(job.entity_key or "-"),
            str(job.attempts),
            format_time(job.created_at),
            "-" if (seconds := delivery_latency_s(job, job.first_delivered_at)) is None else format_elapsed(seconds),
            printable(job.error or "-"),
        )
        for job in jobs
    ]
    return "\n".join(_jobs_table(header, rows, jobs)) if jobs else "no job matches"


def _status_text(job: ListedJob) -> str:
    if job.discard_reason:
        return f"discarded: {describe_discard(job.discard_reason, job.superseded_by)}"
    return state_label(job.status, job.attempts).text.lower()


def _jobs_table(
    header: tuple[str, ...], rows: Sequence[tuple[str, ...]], jobs: Sequence[ListedJob | JobSummary]
) -> list[str]:
    """Returns the lines of a table, adding TENANT and ENDPOINT columns after DESTINATION if any job has a value."""
    extra_columns = {
        "TENANT": [job.tenant for job in jobs],
        "ENDPOINT": [_endpoint_text(job.destination, job.endpoint) for job in jobs],
    }
    columns = [
        [name, *(printable(cell or "-") for cell in cells)] for name, cells in extra_columns.items() if any(cells)
    ]
    position = header.index("DESTINATION") + 1
    return table(
        [(*row[:position], *cells, *row[position:]) for row, *cells in zip([header, *rows], *columns, strict=True)]
    )


def _endpoint_text(destination: str | None, endpoint: EndpointLabel | None) -> str | None:
    if endpoint is None:
        return "(deleted)" if is_endpoint(destination or "") else None
    if len(endpoint.description) > _MAX_DESCRIPTION_LENGTH:
        return f"{endpoint.description[: _MAX_DESCRIPTION_LENGTH - 3]}..."
    return endpoint.description or endpoint.host


def dead_letters_text(jobs: Sequence[JobSummary], *, reached_limit: int | None) -> str:
    """Formats the table of `relay dead list`. `reached_limit` is --limit if any database returned that many rows."""
    header = ("ID", "DESTINATION", "TOPIC", "ENTITY", "DEAD SINCE", "ATTEMPTS", "BEHIND", "ERROR")
    lines = _jobs_table(header, [_dead_letter_row(job) for job in jobs], jobs) if jobs else []
    more = f"; there may be more: try --limit {10 * reached_limit}" if reached_limit else ""
    return "\n".join([*lines, f"{pluralize(len(jobs), 'dead letter')}{more}"])


def dead_groups_text(groups: Sequence[DeadGroup]) -> str:
    """Formats groups of dead letters as the table that `relay dead groups` prints."""
    header = ("DESTINATION", "TOPIC", "JOBS", "BLOCKED ENTITIES", "FIRST DIED", "LAST DIED", "ERROR")
    return "\n".join(table([header, *map(_group_row, groups)])) if groups else "0 dead letters"


def _group_row(group: DeadGroup) -> tuple[str, ...]:
    died = (format_time(group.first_at), format_time(group.last_at))
    return (group.destination, group.topic, str(group.jobs), str(group.blocking), *died, printable(group.error))


def _dead_letter_row(job: JobSummary) -> tuple[str, ...]:
    behind = "-" if job.behind is None else format_capped(job.behind, BEHIND_CAP)
    return (
        str(job.id),
        job.destination or "-",
        job.topic,
        printable(job.entity_key or "-"),
        format_time(job.finished_at),
        str(job.attempts),
        behind,
        printable(job.error or "-"),
    )


def dead_letter_text(dead_letter: DeadLetterDetails) -> str:
    """Formats a dead letter like `relay job show`, and adds the number of later jobs that it blocks."""
    text = job_text(dead_letter, retry_limits={})
    if dead_letter.behind is None:
        return text
    return f"{text}\n\n  later jobs blocked: {format_capped(dead_letter.behind, BEHIND_CAP)}"


def attempt_text(attempt: EndedAttempt) -> str:
    """Formats a finished attempt or a discarded job as one line of `relay tail`."""
    entity = f" {printable(attempt.entity_key)}" if attempt.entity_key else ""
    label = ", ".join(filter(None, (attempt.tenant, _endpoint_text(attempt.destination, attempt.endpoint))))
    destination = f"{attempt.destination} ({printable(label)})" if label else attempt.destination
    line = f"{format_time(attempt.at)} {destination} job {attempt.job_id} {attempt.topic}{entity}"
    if attempt.discard_reason is not None:
        return f"{line}: {click.style(attempt.error, fg='yellow')}"
    line += f", attempt {attempt.attempt}"
    if attempt.error is None:
        return f"{line}: {click.style('delivered', fg='green')}"
    return f"{line}: {click.style(printable(attempt.error), fg='red')}"
