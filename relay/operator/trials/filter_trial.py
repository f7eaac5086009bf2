"""Tries a filter on a destination's recent jobs, and changes nothing."""

from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.discards.filtering import evaluate_filter
from relay.model.filter import Filter
from relay.operator.jobs.search.listing import newest_ids
from relay.operator.jobs.selection import Selection


@dataclass(frozen=True, slots=True)
class Trial:
    """The ids of the jobs that a filter would let pass or discard, newest first.

    The payloads of `unreadable` jobs cannot be evaluated, so they would be sent too.
    """

    destination: str
    filter: str
    passed: list[int]
    filtered: list[int]
    unreadable: list[int]


async def try_filter(database: Database, payload_filter: Filter, selection: Selection, *, limit: int) -> Trial:
    """Evaluates the filter on the newest `most` selected jobs in any status, among the newest million of all."""
    ids = await newest_ids(database, selection, limit=limit)
    found = await evaluate_filter(database, payload_filter, ids)
    passed, filtered, unreadable = ([id_ for id_ in ids if found[id_] is each] for each in (True, False, None))
    return Trial(str(selection.destination), payload_filter.text, passed, filtered, unreadable)
