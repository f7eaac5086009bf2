"""Groups dead letters by destination, topic and error."""

from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.connection.pool import Database
from relay.operator.jobs.search.cursor import Position
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import dead_scan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import UNKNOWN_ERROR, Selection, resolve_range
from relay.operator.progress import ProgressCallback, no_progress


@dataclass(frozen=True, slots=True)
class DeadGroup:
    """The dead letters of one destination and topic that have the same last error.

    `blocking` of them block their entity. They died from `first_at` to `last_at`. `error` is the value of the filter
    `exact_error` that selects them: `unknown` if no attempt of theirs is recorded.
    """

    destination: str
    topic: str
    error: str
    jobs: int
    blocking: int
    first_at: datetime
    last_at: datetime


@dataclass(frozen=True, slots=True)
class DeadGroups:
    """The largest `groups` of `total`."""

    groups: list[DeadGroup]
    total: int


async def dead_groups(
    database: Database,
    selection: Selection,
    *,
    limit: int,
    after: Position | None = None,
    max_batches: int | None = None,
    progress: ProgressCallback = no_progress,
) -> tuple[DeadGroups, Position | None]:
    """Returns the `most` largest groups of the selected dead letters after a position.

    If it has stopped after `max_batches`, it also returns the position of the dead letters that it has not counted.
    """
    selection, _ = await resolve_range(database, selection)
    selection = replace(selection, without_endpoints=not (selection.destination or selection.tenant))
    query = JobQuery(selection, "dead", time_column="finished_at")
    scan = replace(dead_scan(query, await load_facts(database, query)), after=after)
    search = Search(database, [scan], Budget(max_batches=max_batches), progress)
    groups: dict[tuple[str, str, str], DeadGroup] = {}
    async for ids in search.batches():
        for row in await database.fetch("dead_groups", {"ids": ids}) if ids else ():
            group = row.into(DeadGroup, error=row.error or UNKNOWN_ERROR)
            name = (group.destination, group.topic, group.error)
            groups[name] = _joined(groups[name], group) if name in groups else group
    largest = sorted(groups, key=lambda name: (-groups[name].jobs, name))[:limit]
    return DeadGroups(
        [groups[name] for name in largest], len(groups)
    ), search.cursor.position if search.cursor else None


def _joined(one: DeadGroup, other: DeadGroup) -> DeadGroup:
    return replace(
        one,
        jobs=one.jobs + other.jobs,
        blocking=one.blocking + other.blocking,
        first_at=min(one.first_at, other.first_at),
        last_at=max(one.last_at, other.last_at),
    )
