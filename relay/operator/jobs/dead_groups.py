"""Groups dead letters by destination, topic and error."""

from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.connection.pool import Database
from relay.operator.jobs.selection import UNKNOWN_ERROR, Selection, resolve_range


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


async def dead_groups(database: Database, selection: Selection, *, most: int) -> DeadGroups:
    """Returns the `most` largest groups of the selected dead letters."""
    selection, _ = await resolve_range(database, selection)
    selection = replace(selection, without_endpoints=not (selection.destination or selection.tenant))
    rows = await database.fetch("dead_groups", {**selection.filters, "error": selection.error, "most": most})
    groups = [row.into(DeadGroup, error=row.error or UNKNOWN_ERROR) for row in rows]
    return DeadGroups(groups, rows[0].groups if rows else 0)
