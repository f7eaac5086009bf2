"""Formats `relay status` for several databases: the troubled ones first, in a screen or two however many there are."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace

from relay.cli.findings_output import merged_findings_lines
from relay.cli.output import json_line, table
from relay.cli.status_output import (
    NUMBER_COLUMNS,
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

#: How many databases get a row.
MAX_ROWS = 20
# The short text for a finding in a table row. A finding that is not listed here is shown by its code.
_TROUBLES: Mapping[FindingCode, str] = {
    "no_replica": "no replica serves it",
    "answers_are_web_pages": "answers are web pages",
    "jobs_overdue": "jobs are late",
    "dead_letters": "dead letters",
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
    """One database and its findings, which `troubles` has in a few words. Without a `status`, `error` says why."""

    database: str
    findings: list[Finding]
    problems: list[str]
    status: Status | None = None
    error: str | None = None

    @property
    def sort_key(self) -> tuple[bool, ...]:
        """The sort key, by which databases that may deliver nothing come first."""
        return self.status is not None, bool(self.status and self.status.is_served), not self.problems


def build_overviews(outcomes: Mapping[str, Outcome[Status]], copies: Mapping[str, Finding]) -> list[DatabaseOverview]:
    """Returns the databases, the troubled ones first."""
    return sorted(
        (_seen(name, each, copies.get(name)) for name, each in outcomes.items()), key=lambda each: each.sort_key
    )


def _seen(name: str, outcome: Outcome[Status], copy: Finding | None) -> DatabaseOverview:
    if isinstance(outcome, Done):
        status = outcome.result
        findings = sort_by_severity([*status.findings, *([copy] if copy else [])])
        remarks = {each.name: each.delay_reason for each in status.destinations}
        return DatabaseOverview(
            name, findings, list(dict.fromkeys(_trouble(each, remarks) for each in findings)), status
        )
    findings = [unreadable_finding(name, outcome)]
    if isinstance(outcome, Duplicate):
        return DatabaseOverview(name, findings, [f"the same database as {outcome.original}"], error=outcome.message)
    unusable = "its schema cannot be used" if isinstance(outcome.error, SchemaError) else "cannot be read"
    error = scope_to_database(str(outcome.error), name)
    return DatabaseOverview(name, findings, ["did not answer" if outcome.unreachable else unusable], error=error)


def _trouble(found: Finding, remarks: Mapping[str, str | None]) -> str:
    """Returns a finding in the few words of a table row. `remarks` has the remark of each destination."""
    if found.code in _TROUBLES:
        return _TROUBLES[found.code]
    if found.code == "destination_unregistered" and not remarks:
        return "no destination is registered"
    words = found.code.removeprefix("destination_").replace("_", " ")
    return f"{found.subject}: {remarks.get(found.subject) or words}" if found.destination else words


def overview_json(each: DatabaseOverview, list_findings: Sequence[Finding]) -> str:
    """The line of a database without an error also has all keys of a single database's status.

    The findings about the list are in each line, since every line is that of a database.
    """
    own = {"database": each.database, "troubles": each.problems, "error": each.error}
    findings = [
        asdict(found.in_database(each.database)) for found in sort_by_severity([*list_findings, *each.findings])
    ]
    return json_line(own | (asdict(replace(each.status, findings=[])) if each.status else {}) | {"findings": findings})


def overview_text(databases: Sequence[DatabaseOverview], list_findings: Sequence[Finding], *, details: bool) -> str:
    """The findings, a table of the destinations in all databases together, and one of the first databases."""
    findings = merged_findings_lines({"": list_findings, **{each.database: each.findings for each in databases}})
    if not databases:
        return join_sections(findings, ["no databases"])
    lines = table([("DATABASE", *NUMBER_COLUMNS, "REPLICAS", ""), *map(_database_row, databases[:MAX_ROWS])])
    hidden = databases[MAX_ROWS:]
    for troubled, word in ((True, "with"), (False, "without")):
        if names := [each.database for each in hidden if bool(each.problems) == troubled]:
            lines.append(f"{len(names):,} more {word} problems: {join_names(names)}")
    statuses = [each.status for each in databases if each.status]
    troubled_count = sum(bool(each.problems) for each in databases)
    total = f"{pluralize(len(databases), 'database')}, {troubled_count:,} with problems"
    if ages_s := [status.asleep.seen_age_s for status in statuses if status.asleep]:
        total += f", {len(ages_s):,} asleep and seen within {format_duration(max(ages_s))}"
    total += "; for details, run `relay status --database NAME`"
    destinations = destination_lines(merge_tables([_rows(status) for status in statuses]))
    more = [_details(each.database, each.status) for each in databases[:MAX_ROWS] if details and each.status]
    return join_sections(findings, destinations, lines, *more, [*_endpoints(statuses), *timer_lines(statuses), total])


def _rows(status: Status) -> list[DestinationRow]:
    return build_rows(status.destinations, status.endpoints, status.findings)


def _details(database: str, status: Status) -> list[str]:
    return [f"{database}: {line}" for lines in detail_sections(status) for line in lines]


def _database_row(each: DatabaseOverview) -> tuple[str, ...]:
    status, remarks = each.status, [*each.problems[:3], *(["…"] if each.problems[3:] else [])]
    if status and status.asleep:
        remarks.append(f"asleep, last seen {format_duration(status.asleep.seen_age_s)} ago")
    remark = printable("; ".join(remarks))
    if status is None:
        return (each.database, *("-" for _ in NUMBER_COLUMNS), "-", remark)
    return (each.database, *number_cells(sum_rows(each.database, _rows(status))), str(len(status.replicas)), remark)


def _endpoints(statuses: Sequence[Status]) -> list[str]:
    counts = [each.endpoints.counts for each in statuses if each.endpoints]
    return [endpoint_counts.format_summary(endpoint_counts.sum_counts(counts), with_jobs=False)] if counts else []
