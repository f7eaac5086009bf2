"""Reads the facts that the job search planner (plan.py) needs from the database."""

from datetime import datetime, timedelta

from relay.database.connection.pool import Database
from relay.operator.jobs.search.cursor import Cursor, Order
from relay.operator.jobs.search.plan import Facts, has_entity_index, id_order
from relay.operator.jobs.search.query import JobQuery
from relay.text.times import EARLIEST, LATEST

# The number of destinations that one statement checks for an entity's unfinished or blocking jobs.
DESTINATION_BATCH_SIZE = 1_000
# A job list with a time range starts scanning this far outside the range, because id order and `created_at` order
# differ slightly. Jobs that the margin does not cover, from longer transactions, are listed last.
_SLACK = timedelta(minutes=1)


async def load_facts(database: Database, query: JobQuery) -> Facts:
    """Returns the facts that `plan` needs. Leaves `boundary_id` unset, so that scans stay strictly in id order.

    Bulk operations rely on that order.
    """
    selection = query.selection
    if query.tenant_view:
        return Facts(destinations=tuple(row.name for row in await database.fetch("endpoint_names", selection.filters)))
    if selection.tenant is None and selection.entity_key is None:
        return Facts()
    facts = Facts(frozenset(row.name for row in await database.fetch("optional_indexes", {})))
    if has_entity_index(query, facts) and query.status not in {"unrouted", "done", "discarded"}:
        return Facts(facts.indexes, await _entity_destinations(database, query))
    return facts


async def load_list_facts(database: Database, query: JobQuery, cursor: Cursor | None = None) -> Facts:
    """Like `load_facts`, but adds the `boundary_id` that lets a list skip directly to its time range.

    The query's time range must already be absolute; see `resolve_range`.
    """
    facts = await load_facts(database, query)
    boundary_id = cursor.boundary_id if cursor else await _find_boundary(database, query, id_order(query, facts))
    return Facts(facts.indexes, facts.destinations, boundary_id)


async def _find_boundary(database: Database, query: JobQuery, order: Order | None) -> int | None:
    since, until = query.selection.since, query.selection.until
    if order is Order.NEWEST and isinstance(until, datetime) and until < LATEST - _SLACK:
        [(first_later,)] = await database.fetch("id_at", {"at": until + _SLACK})
        return max(0, int(first_later) - 1)
    if order is Order.OLDEST and isinstance(since, datetime) and since > EARLIEST + _SLACK:
        [(first_later,)] = await database.fetch("id_at", {"at": since - _SLACK})
        return int(first_later)
    return None


async def _entity_destinations(database: Database, query: JobQuery) -> tuple[str, ...]:
    if query.selection.one_destination:
        return (query.selection.one_destination,)
    destinations, after = list[str](), ""
    while after is not None:
        parameters = {
            "entity_key": query.selection.entity_key,
            "after_destination": after,
            "cap": DESTINATION_BATCH_SIZE,
        }
        [(names, after)] = await database.fetch("entity_lanes", parameters)
        destinations += names
    return tuple(destinations)
