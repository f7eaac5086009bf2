"""Syncs a database's destination registry from a replica's configuration, if `relay sync` missed that database."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from relay.database.connection.errors import CONFLICT_ERRORS, raise_if_audit_id_used
from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.model.destination import Destination
from relay.model.endpoints import EndpointPolicy
from relay.operator.destinations.registry import Destinations

# How long the first registration of a database's destinations waits for open transactions. No jobs are claimed until
# the registration finishes, so an abandoned transaction must not block it forever.
_TRANSACTION_WAIT_S = 5.0
#: The number of unrouted jobs that one statement queues for the background routing loop.
ROUTE_BATCH_SIZE = 10_000
_POLL_S = 0.05


@dataclass(frozen=True, slots=True)
class CatchUpResult:
    """The result of `catch_up`. `gaps` lists the destinations that may have missed jobs inserted before `until`.

    A database that had no registry has no gaps, because all its jobs were unrouted and are now queued for routing.
    `dropped` lists the topics that each destination has stopped receiving, as in `SyncResult`.
    """

    from_generation: int | None
    gaps: Sequence[str]
    until: datetime
    dropped: Mapping[str, Sequence[str]] = field(default_factory=dict)


async def catch_up(
    database: Database,
    destinations: Sequence[Destination],
    endpoints: EndpointPolicy | None,
    *,
    generation: int,
    actor: str,
) -> CatchUpResult | None:
    """Syncs the registry if it is missing or has a lower generation, and otherwise returns None.

    A registry of the same generation is left unchanged, because replicas with the old and new configuration would keep
    overwriting each other. No destination is retired. Raises RelayError if `Destinations.sync` fails.
    """
    registry = Destinations(database, actor=actor)
    registered = {entry.name: entry for entry in await registry.registered()}
    [[catalog]] = await database.transact(("endpoint_readiness", {}))
    # Pausing an unregistered destination inserts a row without topics, so such rows do not count as a registry.
    is_new = catalog.enabled is None and not any(
        entry.topics or entry.retired or entry.generation for entry in registered.values()
    )
    stored_generation = max([catalog.generation, *(entry.generation for entry in registered.values())])
    would_register = endpoints is not None or any(
        entry.topics or entry.name not in registered for entry in destinations
    )
    is_behind = (is_new and would_register) or (generation > stored_generation and bool(destinations or endpoints))
    # The endpoint topic catalog is written last, so an interrupted sync can leave it missing even though the
    # destinations are up to date.
    lacks_catalog = endpoints is not None and catalog.enabled is None and generation >= stored_generation
    if not (is_behind or lacks_catalog):
        return None
    destinations = destinations if is_behind else ()
    if is_new:
        await _route_later(database)
    try:
        # Do not skip locked rows: a partly written registry would count as synced, and would never be completed.
        synced = await registry.sync(
            destinations, generation=generation, retire=(), endpoints=endpoints, skip_locked=False
        )
    except CONFLICT_ERRORS as error:
        raise_if_audit_id_used(error)
        raise RelayError(
            "another session holds a lock on the registry; find it in pg_locks and end its transaction"
        ) from error
    if is_new:
        await _route_late_commits(database)
    [[(now,)]] = await database.transact(("now", {}))
    routed_topics = {name: set(entry.topics) for name, entry in registered.items() if not entry.retired}
    gaps = [entry.name for entry in destinations if set(entry.topics) - routed_topics.get(entry.name, set())]
    return CatchUpResult(None, [], now) if is_new else CatchUpResult(stored_generation, gaps, now, synced.dropped)


async def _route_late_commits(database: Database) -> None:
    """Queues late commits for routing: jobs inserted before any destination was registered, but committed later."""
    deadline_s = time.monotonic() + _TRANSACTION_WAIT_S
    still_open = await _open_transactions(database)
    await _route_later(database)
    while still_open and time.monotonic() < deadline_s:
        if ended := still_open - await _open_transactions(database):
            still_open -= ended
            await _route_later(database)
        else:
            await asyncio.sleep(_POLL_S)


async def _route_later(database: Database) -> None:
    after: int | None = 0
    while after is not None:
        [(after,)] = await database.fetch("route_later", {"after": after, "batch_size": ROUTE_BATCH_SIZE})


async def _open_transactions(database: Database) -> set[str]:
    return {row.id for row in await database.fetch("transactions", {})}
