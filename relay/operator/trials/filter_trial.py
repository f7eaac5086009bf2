"""Dry run of a payload filter against a destination's recent jobs."""

from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.discards.filtering import evaluate_filter
from relay.model.filter import Filter
from relay.operator.jobs.search.listing import newest_ids
from relay.operator.jobs.selection import Selection


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of a filter dry run: the ids of the jobs that would pass or be discarded, newest first.

    `unreadable` lists jobs whose payload cannot be evaluated. These jobs would also be sent.
    """

    destination: str
    filter: str
    passed: list[int]
    filtered: list[int]
    unreadable: list[int]


async def try_filter(database: Database, payload_filter: Filter, selection: Selection, *, limit: int) -> Trial:
    """Evaluates the filter on the newest `limit` selected jobs in any status. Searches the newest million jobs."""
    ids = await newest_ids(database, selection, limit=limit)
    results = await evaluate_filter(database, payload_filter, ids)
    passed, filtered, unreadable = (
        [id_ for id_ in ids if results[id_] is expected] for expected in (True, False, None)
    )
    return Trial(str(selection.destination), payload_filter.text, passed, filtered, unreadable)
