"""What the overview of all databases says about each of them, and about each destination in all of them."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, get_args

from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import REPLICA_CODES, Finding, sort_by_severity
from relay.multidb import findings as of_databases
from relay.multidb.directory import Directory
from relay.multidb.fan_out import Done, Outcome
from relay.multidb.sleep_view import Resting, SleepView
from relay.operator.status.snapshot import DestinationStatus
from relay.text.commands import scope_to_database
from relay.web.admin.findings import finding_path
from relay.web.admin.service import Overview

#: In the order of the list.
State = Literal["unavailable", "awaited", "attention", "ok", "asleep"]
STATES: tuple[State, ...] = get_args(State)
_UNSEEN = "its visits fail or are overdue; the log of this replica says why"
# The counts of a backlog, each with its gauge.
_GAUGES = {
    "due": "relay.backlog.due",
    "retrying": "relay.backlog.retrying",
    "scheduled": "relay.backlog.scheduled",
    "blocked": "relay.backlog.blocked",
    "dead": "relay.dead.letters",
}


@dataclass(frozen=True, slots=True)
class Remark:
    """A finding as one sentence, about a destination or about none. `jobs` is the path of what it counts, if any."""

    destination: str | None
    sentence: str
    jobs: str | None = None


@dataclass(frozen=True, slots=True)
class Backlog:
    """The unfinished jobs of configured destinations. `capped` names the counts that mean "or more".

    All are `waiting` except the scheduled ones and the dead letters. The oldest is `late_s` late. Of a sleeping
    database, that leaves out pauses and jobs behind a dead letter.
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


@dataclass(frozen=True, slots=True)
class DestinationSummary:
    """A destination in one database."""

    name: str
    paused: bool
    backlog: Backlog


@dataclass(frozen=True, slots=True)
class DatabaseSummary:
    """A database as it was `age_s` seconds ago.

    It is `unavailable` if it did not answer or cannot be used, and `awaited` while its answer is late. Without an
    answer, `backlog` and `replicas` are None. `remarks` repeat the `findings`, except those about the replicas; their
    paths are below the database's own on the dashboard.

    `asleep` is None unless it sleeps. Then it was not asked: its counts are those of its last sample, if it has one,
    and its findings those of a recent visit.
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


@dataclass(frozen=True, slots=True)
class DatabaseList:
    """All databases, troubled ones first, as the replica `here` finds them. `faults` are those of their list.

    `findings` are those about the list and the configuration. Each database has its own.
    """

    here: str
    faults: list[str]
    databases: list[DatabaseSummary]
    findings: list[Finding]


@dataclass(frozen=True, slots=True)
class DestinationTotals:
    """A destination in the `databases` that have answered and know it. It is `paused` in so many of them."""

    name: str
    databases: int
    paused: int
    backlog: Backlog


def summarize(name: str, overview: Overview) -> DatabaseSummary:
    """Returns the summary of a database that has answered."""
    destinations = [
        DestinationSummary(each.name, each.paused_why is not None, _backlog(each))
        for each in (view.status for view in overview.destinations)
    ]
    backlog = _total([each.backlog for each in destinations])
    found = DatabaseSummary(name, "ok", backlog=backlog, destinations=destinations, replicas=len(overview.replicas))
    return _with(found, overview.findings)


def summarize_sleeping(name: str, asleep: Resting, sleeper: SleepView, *, overdue_s: float) -> DatabaseSummary:
    """Returns the summary of a sleeping database, as the replica last saw it. After `overdue_s` it is unavailable."""
    if asleep.seen_age_s is None:
        return DatabaseSummary(name, "awaited", asleep=asleep)
    if asleep.seen_age_s > overdue_s:
        return replace(summarize_unavailable(name, _UNSEEN), asleep=asleep)
    gauges = sleeper.gauges(name)
    sample = defaultdict[str, Counter[str]](Counter, {each: Counter() for each in sleeper.configured})
    for gauge in gauges:
        if gauge.destination and gauge.destination != ALL_ENDPOINTS:
            is_mark = gauge.name == "relay.count.capped"
            sample[gauge.destination][f"capped {gauge.state}" if is_mark else gauge.name] += round(gauge.value)
    cap = sleeper.cap_per_destination(len(sample))
    destinations = [_sampled(each, values, cap) for each, values in sorted(sample.items())]
    backlog = _total([each.backlog for each in destinations]) if gauges else None
    found = DatabaseSummary(name, "asleep", backlog=backlog, destinations=destinations, asleep=asleep)
    return _with(found, [each.in_database(name) for each in sleeper.cached_findings(name).findings])


def _sampled(name: str, values: Counter[str], cap: int) -> DestinationSummary:
    counts = {count: values[gauge] for count, gauge in _GAUGES.items()}
    # A replica of an earlier release marks no count.
    capped = sorted(each for each, count in counts.items() if count == cap or values[f"capped {each}"])
    age_s = values["relay.backlog.age"] if counts["due"] else None
    late_s = values["relay.backlog.lateness"] or None
    waiting = counts["due"] + counts["retrying"] + counts["blocked"]
    backlog = Backlog(**counts, capped=capped, oldest_due_age_s=age_s, done_per_s=0.0, late_s=late_s, waiting=waiting)
    return DestinationSummary(name, bool(values["relay.destination.paused"]), backlog)


def _with(database: DatabaseSummary, more: Iterable[Finding]) -> DatabaseSummary:
    """Returns the summary with further findings. Those about the replicas concern all databases, and mark none."""
    findings = sort_by_severity([*database.findings, *more])
    remarks = [
        Remark(each.destination, each.message, finding_path(each))
        for each in findings
        if each.code not in REPLICA_CODES
    ]
    state = "attention" if remarks and database.state in {"ok", "asleep"} else database.state
    return replace(database, state=state, remarks=remarks, findings=findings)


def summarize_outcome(name: str, outcome: Outcome[DatabaseSummary]) -> DatabaseSummary:
    """Returns the summary that was read, or one that says why there is none."""
    return outcome.result if isinstance(outcome, Done) else _unread(of_databases.unreadable_finding(name, outcome))


def summarize_unavailable(name: str, why: str) -> DatabaseSummary:
    """Returns the summary of a database that did not answer, or cannot be used."""
    return _unread(of_databases.unavailable_finding(name, why))


def _unread(why: Finding) -> DatabaseSummary:
    name = why.subject
    return _with(DatabaseSummary(name, "unavailable"), [replace(why, cause=scope_to_database(why.cause, name))])


def build_database_list(
    here: str, directory: Directory, databases: Iterable[DatabaseSummary], copies: Mapping[str, Finding]
) -> DatabaseList:
    """Returns the list, with the findings that no single database shows."""
    databases = [_with(each, [copies[each.name]]) if each.name in copies else each for each in databases]
    own = of_databases.list_findings(directory)
    reported = {found.code: found for each in databases for found in each.findings if found.code in REPLICA_CODES}
    # This replica knows more about its list than it reports.
    findings = sort_by_severity([*own, *(each for each in reported.values() if not own or each.code != own[0].code)])
    return DatabaseList(here, directory.faults, sort_by_state(databases), findings)


def sort_by_state(databases: Iterable[DatabaseSummary]) -> list[DatabaseSummary]:
    """Returns the databases by state, and then by name."""
    return sorted(databases, key=lambda each: (STATES.index(each.state), each.name))


def sum_by_destination(databases: Iterable[DatabaseSummary]) -> list[DestinationTotals]:
    """Returns the sums of each destination, by name."""
    found = defaultdict[str, list[DestinationSummary]](list)
    for database in databases:
        for each in database.destinations:
            found[each.name].append(each)
    return [
        DestinationTotals(
            name, len(parts), sum(each.paused for each in parts), _total([each.backlog for each in parts])
        )
        for name, parts in sorted(found.items())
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


def _total(parts: Sequence[Backlog]) -> Backlog:
    return Backlog(
        **{name: sum(getattr(each, name) for each in parts) for name in _GAUGES},
        capped=sorted({name for each in parts for name in each.capped}),
        oldest_due_age_s=max((age_s for each in parts if (age_s := each.oldest_due_age_s) is not None), default=None),
        done_per_s=sum(each.done_per_s for each in parts),
        late_s=max((each.late_s for each in parts if each.late_s is not None), default=None),
        waiting=sum(each.waiting for each in parts),
    )
