"""Builds the summaries for the multi-database overview: one per database, and totals per destination."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple, get_args

from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import REPLICA_CODES, Finding, sort_by_severity
from relay.multidb import findings as of_databases
from relay.multidb.directory import Directory
from relay.multidb.fan_out import Done, Outcome
from relay.multidb.sleep_view import Resting, SleepView
from relay.operator.status.snapshot import DestinationStatus
from relay.operator.status.table import CappedNumber, describe_unlisted
from relay.text.commands import scope_to_database
from relay.web.admin.findings import finding_path
from relay.web.admin.multidb.endpoints import EndpointBacklog, summarize_endpoint_gauges, summarize_endpoints
from relay.web.admin.service import Overview

#: Database states, in the order in which the database list is sorted.
State = Literal["unavailable", "awaited", "attention", "ok", "asleep"]
STATES: tuple[State, ...] = get_args(State)
_VISIT_OVERDUE_MESSAGE = "its visits fail or are overdue; the log of this replica says why"
# Maps each count in `Backlog` to the name of its gauge.
_GAUGES = {
    "due": "relay.backlog.due",
    "retrying": "relay.backlog.retrying",
    "scheduled": "relay.backlog.scheduled",
    "blocked": "relay.backlog.blocked",
    "dead": "relay.dead.letters",
}


@dataclass(frozen=True, slots=True)
class Remark:
    """A one-sentence summary of a finding, with its `destination` if any. `jobs` is a related dashboard path."""

    destination: str | None
    sentence: str
    jobs: str | None = None


@dataclass(frozen=True, slots=True)
class Backlog:
    """Counts of the unfinished jobs of configured destinations. `capped` lists the counts that are lower bounds.

    `waiting` counts all of these jobs except scheduled jobs and dead letters. `late_s` is how overdue the oldest job
    is. For a sleeping database, `late_s` excludes paused destinations and jobs blocked by a dead letter.
    """

    due: int
    retrying: int
    scheduled: int
    blocked: int
    dead: int
    capped: list[str]
    oldest_due_age_s: float | None
    done_per_s: float
    late_s: float | None = None
    waiting: int = 0


class Totals(NamedTuple):
    """The numbers in one row of the overview's tables."""

    per_s: CappedNumber
    waiting: CappedNumber
    late_s: float | None
    dead: CappedNumber


def sum_totals(parts: Sequence[Backlog | EndpointBacklog]) -> Totals:
    """Adds up the backlogs of destinations and endpoints."""
    capped = {name for part in parts for name in part.capped}
    is_waiting_capped = not capped.isdisjoint({"due", "retrying", "blocked", "waiting"})
    ages_s = (
        part.late_s or (part.oldest_due_age_s if isinstance(part, Backlog) else None) for part in parts if part.waiting
    )
    return Totals(
        CappedNumber(sum(part.done_per_s for part in parts), "done_per_s" in capped),
        CappedNumber(sum(part.waiting for part in parts), is_waiting_capped),
        max(filter(None, ages_s), default=None),
        CappedNumber(sum(part.dead for part in parts), "dead" in capped),
    )


@dataclass(frozen=True, slots=True)
class DestinationSummary:
    """A destination in one database."""

    name: str
    paused: bool
    backlog: Backlog


@dataclass(frozen=True, slots=True)
class DatabaseSummary:
    """The state of a database `age_s` seconds ago.

    `state` is `unavailable` if the database did not respond or cannot be used, and `awaited` while its response is
    late. Without a response, `backlog` and `replicas` are None. `remarks` summarize the `findings`, except findings
    about replicas. Their paths are relative to the database's dashboard path.

    `asleep` is None unless the database is sleeping. A sleeping database is not queried: its counts come from its last
    sample, if any, and its findings from a recent visit.

    `endpoints` counts the jobs that `backlog` leaves out. It is None without a response, or without endpoints.
    A tenant's failures are not findings, so they do not change `state`.
    """

    name: str
    state: State
    remarks: list[Remark] = field(default_factory=list)
    backlog: Backlog | None = None
    destinations: list[DestinationSummary] = field(default_factory=list)
    replicas: int | None = None
    age_s: float | None = None
    asleep: Resting | None = None
    findings: list[Finding] = field(default_factory=list)
    endpoints: EndpointBacklog | None = None

    @property
    def has_endpoint_failures(self) -> bool:
        """Whether an endpoint is failing or has dead letters."""
        return self.endpoints is not None and self.endpoints.has_failures

    @property
    def totals(self) -> Totals | None:
        """The totals of the destinations and the endpoints, or None without a response."""
        return sum_totals([self.backlog, *filter(None, [self.endpoints])]) if self.backlog else None


@dataclass(frozen=True, slots=True)
class DatabaseList:
    """All databases, unhealthy ones first, as seen by the replica named in `here`.

    `faults` are errors in the list of databases. `findings` concern that list and the configuration. Each database also
    has its own findings.
    """

    here: str
    faults: list[str]
    databases: list[DatabaseSummary]
    findings: list[Finding]


@dataclass(frozen=True, slots=True)
class DestinationTotals:
    """A destination's totals across the databases that responded. `databases` and `paused` are counts of databases."""

    name: str
    databases: int
    paused: int
    backlog: Backlog


def summarize(name: str, overview: Overview) -> DatabaseSummary:
    """Builds a database's summary from its overview."""
    destinations = [
        DestinationSummary(status.name, status.paused_why is not None, _backlog(status))
        for status in (view.status for view in overview.destinations)
    ]
    backlog = _sum_backlogs([destination.backlog for destination in destinations])
    summary = DatabaseSummary(name, "ok", backlog=backlog, destinations=destinations, replicas=len(overview.replicas))
    endpoints = summarize_endpoints(overview.endpoints) if overview.endpoints else None
    summary = _add_findings(replace(summary, endpoints=endpoints), overview.findings)
    unlisted = {topic for view in overview.destinations for topic in view.status.unlisted_topics}
    unlisted.update(overview.endpoints.unlisted_topics if overview.endpoints else ())
    if unlisted and summary.state == "ok":  # the finding follows only after a grace period for rollouts
        return replace(summary, state="attention", remarks=[Remark(None, describe_unlisted(sorted(unlisted)))])
    return summary


def summarize_sleeping(name: str, asleep: Resting, sleep_view: SleepView, *, overdue_s: float) -> DatabaseSummary:
    """Builds a sleeping database's summary from cached data, without connecting.

    The database is reported as unavailable if its last visit (periodic check) was more than `overdue_s` ago.
    """
    if asleep.seen_age_s is None:
        return DatabaseSummary(name, "awaited", asleep=asleep)
    if asleep.seen_age_s > overdue_s:
        return replace(summarize_unavailable(name, _VISIT_OVERDUE_MESSAGE), asleep=asleep)
    gauges = sleep_view.gauges(name)
    sample = defaultdict[str, Counter[str]](Counter, {destination: Counter() for destination in sleep_view.configured})
    for gauge in gauges:
        if gauge.destination and gauge.destination != ALL_ENDPOINTS:
            is_capped_flag = gauge.name == "relay.count.capped"
            sample[gauge.destination][f"capped {gauge.state}" if is_capped_flag else gauge.name] += round(gauge.value)
    destinations = [_summarize_gauges(destination, values) for destination, values in sorted(sample.items())]
    backlog = _sum_backlogs([destination.backlog for destination in destinations]) if gauges else None
    endpoints = summarize_endpoint_gauges(gauges)
    summary = DatabaseSummary(
        name, "asleep", backlog=backlog, destinations=destinations, asleep=asleep, endpoints=endpoints
    )
    return _add_findings(summary, [finding.in_database(name) for finding in sleep_view.cached_findings(name).findings])


def _summarize_gauges(name: str, values: Counter[str]) -> DestinationSummary:
    counts = {count: values[gauge] for count, gauge in _GAUGES.items()}
    capped = sorted(field_name for field_name in counts if values[f"capped {field_name}"])
    age_s = values["relay.backlog.age"] if counts["due"] else None
    late_s = values["relay.backlog.lateness"] or None
    waiting = counts["due"] + counts["retrying"] + counts["blocked"]
    backlog = Backlog(**counts, capped=capped, oldest_due_age_s=age_s, done_per_s=0.0, late_s=late_s, waiting=waiting)
    return DestinationSummary(name, bool(values["relay.destination.paused"]), backlog)


def _add_findings(database: DatabaseSummary, new_findings: Iterable[Finding]) -> DatabaseSummary:
    """Returns the summary with findings added. A problem with the replicas does not change the database's `state`."""
    findings = sort_by_severity([*database.findings, *new_findings])
    remarks = [
        Remark(finding.destination, finding.message, finding_path(finding))
        for finding in findings
        if finding.code not in REPLICA_CODES
    ]
    state = "attention" if remarks and database.state in {"ok", "asleep"} else database.state
    return replace(database, state=state, remarks=remarks, findings=findings)


def summarize_outcome(name: str, outcome: Outcome[DatabaseSummary]) -> DatabaseSummary:
    """Returns the summary from a successful read, or an `unavailable` summary that explains the failure."""
    return (
        outcome.result
        if isinstance(outcome, Done)
        else _unavailable_summary(of_databases.unreadable_finding(name, outcome))
    )


def summarize_unavailable(name: str, reason: str) -> DatabaseSummary:
    """Returns the summary of a database that did not respond or cannot be used."""
    return _unavailable_summary(of_databases.unavailable_finding(name, reason))


def _unavailable_summary(finding: Finding) -> DatabaseSummary:
    name = finding.subject
    return _add_findings(
        DatabaseSummary(name, "unavailable"), [replace(finding, cause=scope_to_database(finding.cause, name))]
    )


def build_database_list(
    replica_name: str, directory: Directory, databases: Iterable[DatabaseSummary], copies: Mapping[str, Finding]
) -> DatabaseList:
    """Builds the database list, and adds the problems (findings) that concern more than one database.

    `copies` maps the name of each database that seems to be a copy of another to the finding that reports this.
    """
    databases = [
        _add_findings(database, [copies[database.name]]) if database.name in copies else database
        for database in databases
    ]
    local_findings = of_databases.list_findings(directory)
    reported = {
        finding.code: finding
        for database in databases
        for finding in database.findings
        if finding.code in REPLICA_CODES
    }
    # A problem with the list of databases can be both found by this replica and read from a database's status. Keep
    # this replica's version, which is more detailed.
    findings = sort_by_severity(
        [
            *local_findings,
            *(finding for finding in reported.values() if not local_findings or finding.code != local_findings[0].code),
        ]
    )
    return DatabaseList(replica_name, directory.faults, sort_by_state(databases), findings)


def sort_by_state(databases: Iterable[DatabaseSummary]) -> list[DatabaseSummary]:
    """Returns the databases by state, those with endpoint failures first, and then by name."""
    return sorted(databases, key=lambda each: (STATES.index(each.state), not each.has_endpoint_failures, each.name))


def sum_by_destination(databases: Iterable[DatabaseSummary]) -> list[DestinationTotals]:
    """Returns each destination's totals across the databases, sorted by destination name."""
    by_name = defaultdict[str, list[DestinationSummary]](list)
    for database in databases:
        for destination in database.destinations:
            by_name[destination.name].append(destination)
    return [
        DestinationTotals(
            name, len(parts), sum(part.paused for part in parts), _sum_backlogs([part.backlog for part in parts])
        )
        for name, parts in sorted(by_name.items())
    ]


def _backlog(status: DestinationStatus) -> Backlog:
    return Backlog(
        **{name: getattr(status, name) for name in _GAUGES},
        capped=[name for name in status.capped if name in {*_GAUGES, "done_per_s"}],
        oldest_due_age_s=status.oldest_due_age_s,
        done_per_s=status.done_per_s,
        late_s=status.outlook.late_s if status.outlook else None,
        waiting=status.waiting,
    )


def _sum_backlogs(parts: Sequence[Backlog]) -> Backlog:
    return Backlog(
        **{name: sum(getattr(part, name) for part in parts) for name in _GAUGES},
        capped=sorted({name for part in parts for name in part.capped}),
        oldest_due_age_s=max((age_s for part in parts if (age_s := part.oldest_due_age_s) is not None), default=None),
        done_per_s=sum(part.done_per_s for part in parts),
        late_s=max((part.late_s for part in parts if part.late_s is not None), default=None),
        waiting=sum(part.waiting for part in parts),
    )
