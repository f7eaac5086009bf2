"""What the overview of all databases says about each of them, and about each destination in all of them."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Literal, get_args

from relay.operator.fan_out import Done, Duplicate, Outcome
from relay.operator.status import DestinationStatus
from relay.text.commands import on_database
from relay.web.admin.attention import Remark, attention
from relay.web.admin.service import Overview

#: In the order of the list.
State = Literal["unavailable", "awaited", "attention", "ok"]
STATES: tuple[State, ...] = get_args(State)
_UNSERVED = "no replica serves this database; the event database_unserved in their log says why"


@dataclass(frozen=True, slots=True)
class Backlog:
    """The unfinished jobs of configured destinations. `capped` names the counts that mean "or more"."""

    due: int
    blocked: int
    dead: int
    capped: list[str]
    oldest_due_age_s: float | None
    done_per_s: float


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
    answer, `backlog` and `replicas` are None. The paths in `remarks` are below the database's own on the dashboard.
    """

    name: str
    state: State
    remarks: list[Remark] = field(default_factory=list)
    backlog: Backlog | None = None
    destinations: list[DestinationSummary] = field(default_factory=list)
    replicas: int | None = None
    age_s: float | None = None


@dataclass(frozen=True, slots=True)
class DatabaseList:
    """All databases, troubled ones first, as the replica `here` finds them. `faults` are those of their list."""

    here: str
    faults: list[str]
    databases: list[DatabaseSummary]


@dataclass(frozen=True, slots=True)
class Everywhere:
    """A destination in the `databases` that have answered and know it. It is `paused` in so many of them."""

    name: str
    databases: int
    paused: int
    backlog: Backlog


def summary(name: str, overview: Overview, configured: Collection[str]) -> DatabaseSummary:
    """Returns the summary of a database that has answered."""
    statuses = [each.status for each in overview.destinations]
    remarks = ([] if overview.replicas else [Remark(None, _UNSERVED)]) + attention(overview)
    if missing := sorted(set(configured) - {each.name for each in statuses}):
        remarks.append(Remark(None, f"not registered: {', '.join(missing)}; run `relay sync --database {name}`"))
    destinations = [
        DestinationSummary(each.name, each.paused_why is not None, _backlog(each, overview.cap)) for each in statuses
    ]
    backlog = _total([each.backlog for each in destinations])
    state: State = "attention" if remarks else "ok"
    return DatabaseSummary(name, state, remarks, backlog, destinations, len(overview.replicas))


def of_outcome(name: str, outcome: Outcome[DatabaseSummary]) -> DatabaseSummary:
    """Returns the summary that was read, or one that says why there is none."""
    if isinstance(outcome, Done):
        return outcome.result
    return unavailable(name, outcome.sentence if isinstance(outcome, Duplicate) else str(outcome.error))


def unavailable(name: str, why: str) -> DatabaseSummary:
    """Returns the summary of a database that did not answer, or cannot be used."""
    return DatabaseSummary(name, "unavailable", [Remark(None, on_database(why, name))])


def troubled_first(databases: Iterable[DatabaseSummary]) -> list[DatabaseSummary]:
    """Returns them by state, and then by name."""
    return sorted(databases, key=lambda each: (STATES.index(each.state), each.name))


def everywhere(databases: Iterable[DatabaseSummary]) -> list[Everywhere]:
    """Returns the sums of each destination, by name."""
    found = defaultdict[str, list[DestinationSummary]](list)
    for database in databases:
        for each in database.destinations:
            found[each.name].append(each)
    return [
        Everywhere(name, len(parts), sum(each.paused for each in parts), _total([each.backlog for each in parts]))
        for name, parts in sorted(found.items())
    ]


def _backlog(status: DestinationStatus, cap: int) -> Backlog:
    has_stopped = {
        "blocked": status.blocked >= cap or status.blocked_more,
        "dead": status.dead >= cap,
        "due": status.due >= cap,
    }
    capped = [name for name, stopped in has_stopped.items() if stopped]
    return Backlog(status.due, status.blocked, status.dead, capped, status.oldest_due_age_s, status.done_per_s)


def _total(parts: Sequence[Backlog]) -> Backlog:
    return Backlog(
        due=sum(each.due for each in parts),
        blocked=sum(each.blocked for each in parts),
        dead=sum(each.dead for each in parts),
        capped=sorted({name for each in parts for name in each.capped}),
        oldest_due_age_s=max((age_s for each in parts if (age_s := each.oldest_due_age_s) is not None), default=None),
        done_per_s=sum(each.done_per_s for each in parts),
    )
