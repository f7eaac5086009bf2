"""Formats `relay status` for multiple databases as a compact overview that lists databases with problems first."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace

from relay.cli.findings_output import merged_findings_lines
from relay.cli.output import json_line, table
from relay.cli.status_output import (
    NUMBER_COLUMNS,
    capture_lines,
    destination_lines,
    detail_sections,
    join_sections,
    number_cells,
    timer_lines,
)
from relay.endpoints import counts as endpoint_counts
from relay.errors import SchemaError
from relay.model.finding import Finding, FindingCode, sort_by_severity
from relay.multidb.fan_out import Done, Duplicate, Outcome
from relay.multidb.findings import unreadable_finding
from relay.operator.status.snapshot import Status
from relay.operator.status.table import DestinationRow, build_rows, merge_tables, sum_rows
from relay.text.commands import scope_to_database
from relay.text.counts import join_names, pluralize
from relay.text.escaping import printable
from relay.text.times import format_duration

#: The maximum number of databases in the overview table, which keeps the output short.
MAX_ROWS = 20
# The short label that the overview table shows for each kind of problem. A problem without a label is shown by its
# code.
_PROBLEM_LABELS: Mapping[FindingCode, str] = {
    "no_replica": "no replica serves it",
    "answers_are_web_pages": "answers are web pages",
    "jobs_overdue": "jobs are late",
    "dead_letters": "dead letters",
    "database_read_only": "read-only",
    "topic_unlisted": "no replica lists a topic",
    "endpoint_topic_unlisted": "no replica lists an endpoint topic",
    "jobs_unrouted": "unrouted jobs",
    "proxy_down": "the proxy of the endpoints does not work",
    "endpoints_failing": "many endpoints fail at once",
    "endpoint_topics_missing": "endpoint topics are missing",
    "replicas_disagree": "replicas disagree",
    "vacuum_held_back": "vacuum is held back",
    "table_aged": "the job table needs maintenance",
}


@dataclass(frozen=True, slots=True)
class DatabaseOverview:
    """One database's entry in the overview.

    `problems` contains short labels for the `findings`. If the status could not be read, `status` is None and `error`
    gives the reason.
    """

    database: str
    findings: list[Finding]
    problems: list[str]
    status: Status | None = None
    error: str | None = None

    @property
    def sort_key(self) -> tuple[bool, ...]:
        """Sorts unreadable databases first, then databases without a replica, then databases with other problems."""
        return self.status is not None, bool(self.status and self.status.is_served), not self.problems


def build_overviews(outcomes: Mapping[str, Outcome[Status]], copies: Mapping[str, Finding]) -> list[DatabaseOverview]:
    """Returns an overview per database, worst first.

    `copies` maps the name of each database that seems to be a copy of another to the finding that reports this.
    """
    return sorted(
        (_build_overview(name, overview, copies.get(name)) for name, overview in outcomes.items()),
        key=lambda outcome: outcome.sort_key,
    )


def _build_overview(name: str, outcome: Outcome[Status], copy_finding: Finding | None) -> DatabaseOverview:
    if isinstance(outcome, Done):
        status = outcome.result
        findings = sort_by_severity([*status.findings, *([copy_finding] if copy_finding else [])])
        delay_reasons = {destination.name: destination.delay_reason for destination in status.destinations}
        return DatabaseOverview(
            name, findings, list(dict.fromkeys(_problem_label(finding, delay_reasons) for finding in findings)), status
        )
    findings = [unreadable_finding(name, outcome)]
    if isinstance(outcome, Duplicate):
        return DatabaseOverview(name, findings, [f"the same database as {outcome.original}"], error=outcome.message)
    label = "its schema cannot be used" if isinstance(outcome.error, SchemaError) else "cannot be read"
    error = scope_to_database(str(outcome.error), name)
    return DatabaseOverview(name, findings, ["did not answer" if outcome.unreachable else label], error=error)


def _problem_label(finding: Finding, delay_reasons: Mapping[str, str | None]) -> str:
    """Returns the short label for a finding in the table. `delay_reasons` is keyed by destination name."""
    if finding.code in _PROBLEM_LABELS:
        return _PROBLEM_LABELS[finding.code]
    if finding.code == "destination_unregistered" and not delay_reasons:
        return "no destination is registered"
    code_text = finding.code.removeprefix("destination_").replace("_", " ")
    return f"{finding.subject}: {delay_reasons.get(finding.subject) or code_text}" if finding.destination else code_text


def overview_json(overview: DatabaseOverview, list_findings: Sequence[Finding]) -> str:
    """Formats one database's overview as a JSON line, including all keys of its status if that could be read.

    `list_findings` are the findings about the database list itself. They are repeated in every line, because the output
    has only per-database lines.
    """
    summary = {"database": overview.database, "troubles": overview.problems, "error": overview.error}
    findings = [
        asdict(finding.in_database(overview.database))
        for finding in sort_by_severity([*list_findings, *overview.findings])
    ]
    return json_line(
        summary | (asdict(replace(overview.status, findings=[])) if overview.status else {}) | {"findings": findings}
    )


def overview_text(databases: Sequence[DatabaseOverview], list_findings: Sequence[Finding], *, details: bool) -> str:
    """Formats the findings, the totals per destination, and a table of the first `MAX_ROWS` databases."""
    findings = merged_findings_lines(
        {"": list_findings, **{overview.database: overview.findings for overview in databases}}
    )
    if not databases:
        return join_sections(findings, ["no databases"])
    lines = table([("DATABASE", *NUMBER_COLUMNS, "REPLICAS", ""), *map(_database_row, databases[:MAX_ROWS])])
    hidden = databases[MAX_ROWS:]
    for has_problems, word in ((True, "with"), (False, "without")):
        if names := [overview.database for overview in hidden if bool(overview.problems) == has_problems]:
            lines.append(f"{len(names):,} more {word} problems: {join_names(names)}")
    statuses = [overview.status for overview in databases if overview.status]
    problem_count = sum(bool(overview.problems) for overview in databases)
    total = f"{pluralize(len(databases), 'database')}, {problem_count:,} with problems"
    if ages_s := [status.asleep.seen_age_s for status in statuses if status.asleep]:
        total += f", {len(ages_s):,} asleep and seen within {format_duration(max(ages_s))}"
    total += "; for details, run `relay status --database NAME`"
    destinations = destination_lines(merge_tables([_destination_rows(status) for status in statuses]))
    detail_blocks = [
        _detail_lines(overview.database, overview.status)
        for overview in databases[:MAX_ROWS]
        if details and overview.status
    ]
    return join_sections(
        findings,
        destinations,
        lines,
        *detail_blocks,
        [*_endpoint_lines(statuses), *timer_lines(statuses), *capture_lines(statuses), total],
    )


def _destination_rows(status: Status) -> list[DestinationRow]:
    return build_rows(status.destinations, status.endpoints, status.findings)


def _detail_lines(database: str, status: Status) -> list[str]:
    return [f"{database}: {line}" for lines in detail_sections(status) for line in lines]


def _database_row(overview: DatabaseOverview) -> tuple[str, ...]:
    status, notes = overview.status, [*overview.problems[:3], *(["…"] if overview.problems[3:] else [])]
    if status and status.asleep:
        notes.append(f"asleep, last seen {format_duration(status.asleep.seen_age_s)} ago")
    note = printable("; ".join(notes))
    if status is None:
        return (overview.database, *("-" for _ in NUMBER_COLUMNS), "-", note)
    return (
        overview.database,
        *number_cells(sum_rows(overview.database, _destination_rows(status))),
        str(len(status.replicas)),
        note,
    )


def _endpoint_lines(statuses: Sequence[Status]) -> list[str]:
    counts = [status.endpoints.counts for status in statuses if status.endpoints]
    return [endpoint_counts.format_summary(endpoint_counts.sum_counts(counts), with_jobs=False)] if counts else []
