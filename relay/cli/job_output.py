"""Formats jobs, dead letters and attempts for people."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import click

from relay.cli.output import format_capped, table
from relay.cli.printing import OUTPUT_CONTEXT, scope_commands
from relay.model.endpoints import PREFIX, EndpointLabel, is_endpoint
from relay.model.job_state import JobState
from relay.operator.bulk.dead_letters import BEHIND_CAP, DeadLetterDetails
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.dead_groups import DeadGroup
from relay.operator.jobs.request import JobRequest
from relay.operator.jobs.search.listing import ListedJob
from relay.operator.jobs.single import JobDetails
from relay.operator.jobs.tail import EndedAttempt
from relay.operator.jobs.timeline import ResponseGroup, collapse_timeline, group_responses, producer_trace_id
from relay.operator.jobs.traces import span_search
from relay.operator.timeline.wording import attempts_left, delivery_latency_s, format_elapsed, pruned_note, restart_note
from relay.rules.matching.discard import describe_discard
from relay.rules.state_labels import state_label
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_time

# A tenant writes the description of its endpoint, and a long one would push every other column aside.
_LONGEST_DESCRIPTION = 40
# The delays that a job's history already shows.
_IN_HISTORY = frozenset({"failures", "dead", "redrive", "replay"})


def scope_job_commands(shown: JobDetails) -> JobDetails:
    """Returns the job with --database in the command that its reason suggests."""
    why = scope_commands(shown.why)
    timeline = [replace(each, event=why) if each.event == shown.why else each for each in shown.timeline]
    return replace(shown, why=why, timeline=timeline)


def job_text(details: JobDetails, max_attempts: Mapping[str, int]) -> str:
    """A job's summary, latest response, details and history. `budgets` comes from `Settings.budgets`."""
    job = details.job
    name = f"job {job.id} for {job.destination}" if job.destination else f"job {job.id}"
    lines = [click.style(printable(f"{name}: {details.why}"), bold=True), ""]
    earlier = group_responses(job)
    if latest := next((each for each in reversed(job.story.requests) if each.outcome != "running"), None):
        body = earlier.pop() if earlier and latest.number in earlier[-1].numbers else None
        status = latest.status or ("none" if latest.error else "not recorded")
        lines += [*_response(f"latest response: {status}", body), ""]
    lines += table(
        [(f"  {name}", printable(str(value))) for name, value in _facts(details, max_attempts) if value is not None]
    )
    lines += [*_waits(job), *_history(details)]
    for each in earlier:
        lines += ["", *_response(f"response to {each.requests}:", each)]
    if details.content is not None:
        lines += ["", *(f"  {name}: {printable(value)}" for name, value in details.content.headers.items())]
        lines.append(
            f"  {printable(details.content.text) if details.content.text is not None else details.content.base64}"
        )
    if details.request and (result := request_body_text(details.request)):
        lines += ["", "  request with the current configuration:", f"  {result}"]
    return "\n".join(lines)


def _response(heading: str, response: ResponseGroup | None) -> list[str]:
    if response is None:
        return [f"  {heading}"]
    return [f"  {heading}", f"  {'' if response.is_text else 'base64: '}{printable(response.body)}"]


def request_line(request: JobRequest) -> str:
    """The method, the path, and the content type that an entry of `requests` sets."""
    line = f"{request.method} {request.path}".strip() + (f" as {request.content_type}" if request.content_type else "")
    return f"{line} or {request.otherwise}, depending on the payload" if request.otherwise else line


def request_body_text(request: JobRequest) -> str | None:
    """The body of a request, or why it would not be sent; None if the payload is sent, or is not shown."""
    if request.fault:
        return printable(f"would be a dead letter: {request.fault}")
    return None if request.body is None else printable(request.body) or "no body"


def _facts(shown: JobDetails, budgets: Mapping[str, int]) -> list[tuple[str, object]]:
    job, story, request = shown.job, shown.job.story, shown.request
    destination = job.destination or ""
    limit = job.max_attempts or budgets.get(PREFIX if is_endpoint(destination) else destination)
    is_waiting, due = job.status in {"pending", "blocked"}, format_time(job.run_at)
    return [
        ("status", state_label(job.status, job.attempts).text.lower()),
        ("tenant", job.tenant),
        ("topic", job.topic),
        ("entity", job.entity_key),
        ("request", request and request_line(request)),
        ("idempotency key", job.idempotency_key),
        ("attempts left", attempts_left(job.attempts, limit) if is_waiting and limit else None),
        ("priority", job.priority),
        ("due", due if is_waiting and f"scheduled for {due}" not in shown.why else None),
        ("planned attempt", f"{format_time(story.planned_at)}, after early tries" if story.is_next_early else None),
        ("expires", format_time(job.expires_at) if job.expires_at else None),
        ("extra header", "Relay-Redrive: true" if job.redrive else None),
        ("rules", "none apply, because the job was replayed or redriven" if job.revived and job.expires_at else None),
        ("body", f"{pluralize(job.body_bytes, 'byte')} of {job.content_type}"),
        ("traceparent", job.traceparent),
        ("search traces", span_search(job.id, OUTPUT_CONTEXT.get().database) if job.status == "done" else None),
    ]


def _waits(job: JobState) -> list[str]:
    """The breakdown of a job's delay, unless it would only repeat the summary or the history."""
    story = job.story
    if all(each.reason in _IN_HISTORY for each in story.waits) or (job.status == "done" and len(story.waits) == 1):
        return []
    rows = [
        (
            f"  {format_time(each.since)}",
            format_elapsed(each.duration_s) + " so far" * each.ongoing,
            printable(each.text),
        )
        for each in story.waits
    ]
    return ["", *table([("  WAITED FROM", "FOR", "WHY"), *rows])]


def _history(shown: JobDetails) -> list[str]:
    """The timeline. A row of several requests has the time of the first, and the other values of the last."""
    rows: list[tuple[str, ...]] = [("  AT", "TOOK", "REPLICA", "TRACE", "EVENT")]
    traces = {None, producer_trace_id(shown.job)}
    # The moment without a time repeats the summary.
    for entry in collapse_timeline(shown.job, [each for each in shown.timeline if each.at]):
        first, last = entry.moments[0], entry.moments[-1]
        event = entry.event + (f" ({entry.attempts})" if entry.attempts else "")
        rows.append(
            (
                f"  {format_time(first.at)}",
                "-" if last.duration_s is None else format_elapsed(last.duration_s),
                printable(last.replica or "-"),
                "-" if last.trace_id in traces else str(last.trace_id),
                printable(event) + (f", last at {format_time(last.at)}" if last is not first else ""),
            )
        )
        traces.add(last.trace_id)
    if all(row[3] == "-" for row in rows[1:]):
        rows = [(*row[:3], row[4]) for row in rows]
    notes = (pruned_note(shown.job.story), restart_note(shown.job.story))
    return ["", *table(rows), *(f"  {note}" for note in notes if note)]


def jobs_text(jobs: Sequence[ListedJob]) -> str:
    """The table of `relay job list`."""
    head = ("ID", "STATUS", "DESTINATION", "TOPIC", "ENTITY", "ATTEMPTS", "CREATED", "TOOK", "ERROR")
    rows = [
        (
            str(each.id),
            _status_text(each),
            each.destination or "-",
            each.topic,
            printable(each.entity_key or "-"),
            str(each.attempts),
            format_time(each.created_at),
            "-" if (seconds := delivery_latency_s(each)) is None else format_elapsed(seconds),
            printable(each.error or "-"),
        )
        for each in jobs
    ]
    return "\n".join(_jobs_table(head, rows, jobs)) if jobs else "no job matches"


def _status_text(job: ListedJob) -> str:
    if job.discard_reason:
        return f"discarded: {describe_discard(job.discard_reason, job.superseded_by)}"
    return state_label(job.status, job.attempts).text.lower()


def _jobs_table(
    head: tuple[str, ...], rows: Sequence[tuple[str, ...]], jobs: Sequence[ListedJob | JobSummary]
) -> list[str]:
    """Returns a table with TENANT and ENDPOINT after DESTINATION, each only if one of the jobs has it."""
    added = {
        "TENANT": [job.tenant for job in jobs],
        "ENDPOINT": [_endpoint_text(job.destination, job.endpoint) for job in jobs],
    }
    columns = [[name, *(printable(cell or "-") for cell in cells)] for name, cells in added.items() if any(cells)]
    at = head.index("DESTINATION") + 1
    return table([(*row[:at], *cells, *row[at:]) for row, *cells in zip([head, *rows], *columns, strict=True)])


def _endpoint_text(destination: str | None, endpoint: EndpointLabel | None) -> str | None:
    if endpoint is None:
        return "(deleted)" if is_endpoint(destination or "") else None
    if len(endpoint.description) > _LONGEST_DESCRIPTION:
        return f"{endpoint.description[: _LONGEST_DESCRIPTION - 3]}..."
    return endpoint.description or endpoint.host


def dead_letters_text(jobs: Sequence[JobSummary], *, reached_limit: int | None) -> str:
    """The table of `relay dead list`. `reached` is its limit, if a database has returned so many."""
    head = ("ID", "DESTINATION", "TOPIC", "ENTITY", "DEAD SINCE", "ATTEMPTS", "BEHIND", "ERROR")
    lines = _jobs_table(head, [_dead_letter_row(each) for each in jobs], jobs) if jobs else []
    more = f"; there may be more: try --limit {10 * reached_limit}" if reached_limit else ""
    return "\n".join([*lines, f"{pluralize(len(jobs), 'dead letter')}{more}"])


def dead_groups_text(groups: Sequence[DeadGroup]) -> str:
    """The table of `relay dead groups`."""
    head = ("DESTINATION", "TOPIC", "JOBS", "BLOCKING", "FIRST DIED", "LAST DIED", "ERROR")
    return "\n".join(table([head, *map(_group_row, groups)])) if groups else "0 dead letters"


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
    """The text of `relay job show`, and how many jobs wait behind the dead letter."""
    text = job_text(dead_letter, max_attempts={})
    if dead_letter.behind is None:
        return text
    return f"{text}\n\n  later jobs blocked: {format_capped(dead_letter.behind, BEHIND_CAP)}"


def attempt_text(each: EndedAttempt) -> str:
    """A line of `relay tail`."""
    entity = f" {printable(each.entity_key)}" if each.entity_key else ""
    known_as = ", ".join(filter(None, (each.tenant, _endpoint_text(each.destination, each.endpoint))))
    destination = f"{each.destination} ({printable(known_as)})" if known_as else each.destination
    line = f"{format_time(each.at)} {destination} job {each.job_id} {each.topic}{entity}"
    if each.discard_reason is not None:
        return f"{line}: {click.style(each.error, fg='yellow')}"
    line += f", attempt {each.attempt}"
    if each.error is None:
        return f"{line}: {click.style('delivered', fg='green')}"
    return f"{line}: {click.style(printable(each.error), fg='red')}"
