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

    `blocking` is the number of these jobs that block their entity. `first_at` and `last_at` are the earliest and latest
    times at which one became a dead letter. To select the group, pass `error` as the `exact_error` filter. `error` is
    `unknown` for jobs without a recorded attempt.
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
    """The largest groups of dead letters. `total` is the number of all groups, including any that are omitted."""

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
    """Groups the selected dead letters, starting at the position `after`, and returns the `limit` largest groups.

    Also returns the position to continue from if the scan stopped at `max_batches`, and otherwise None.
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
            key = (group.destination, group.topic, group.error)
            groups[key] = _merge_groups(groups[key], group) if key in groups else group
    largest = sorted(groups, key=lambda key: (-groups[key].jobs, key))[:limit]
    return DeadGroups([groups[key] for key in largest], len(groups)), search.cursor.position if search.cursor else None


def _merge_groups(first: DeadGroup, second: DeadGroup) -> DeadGroup:
    return replace(
        first,
        jobs=first.jobs + second.jobs,
        blocking=first.blocking + second.blocking,
        first_at=min(first.first_at, second.first_at),
        last_at=max(first.last_at, second.last_at),
    )
