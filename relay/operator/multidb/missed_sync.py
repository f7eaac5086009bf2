"""Brings the registry of one of several databases up to a replica's configuration, where `relay sync` has missed it."""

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

# How long the first sync waits for open transactions. The first claim waits for that sync, so a forgotten transaction
# must not prolong it without end.
_OPEN_TRANSACTIONS_S = 5.0
#: How many unrouted jobs one statement hands to the loop "route".
ROUTE_BATCH_SIZE = 10_000
_POLL_S = 0.05


@dataclass(frozen=True, slots=True)
class CatchUpResult:
    """The result of `catch_up`. `gaps` names the destinations that may have missed jobs inserted before `until`.

    A database that had no registry has no gap: its jobs were all unrouted, and are routed now. `dropped` is that of
    `Synced`.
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
    """Syncs a database that has no registry, or one of a lower generation; otherwise returns None. Retires nothing.

    At the same generation, an old replica and a new one would overwrite each other. Raises RelayError as `sync` does.
    """
    registry = Destinations(database, actor=actor)
    known = {each.name: each for each in await registry.registered()}
    [[catalogue]] = await database.transact(("endpoint_readiness", {}))
    # A pause adds a row without topics.
    is_new = catalogue.enabled is None and not any(
        each.topics or each.retired or each.generation for each in known.values()
    )
    newest = max([catalogue.generation, *(each.generation for each in known.values())])
    would_register = endpoints is not None or any(each.topics or each.name not in known for each in destinations)
    is_behind = (is_new and would_register) or (generation > newest and bool(destinations or endpoints))
    # A sync writes the catalogue last, so it may have been interrupted before that.
    lacks_catalogue = endpoints is not None and catalogue.enabled is None and generation >= newest
    if not (is_behind or lacks_catalogue):
        return None
    destinations = destinations if is_behind else ()
    if is_new:
        await _route_later(database)
    try:
        # A registry with only some of the destinations would count as synced, and never get the others.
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
    routed = {name: set(each.topics) for name, each in known.items() if not each.retired}
    gaps = [each.name for each in destinations if set(each.topics) - routed.get(each.name, set())]
    return CatchUpResult(None, [], now) if is_new else CatchUpResult(newest, gaps, now, synced.dropped)


async def _route_late_commits(database: Database) -> None:
    """Has the jobs routed whose INSERT saw no registry, and which are committed during the sync or soon after it."""
    give_up_s = time.monotonic() + _OPEN_TRANSACTIONS_S
    awaited = await _open_transactions(database)
    await _route_later(database)
    while awaited and time.monotonic() < give_up_s:
        if ended := awaited - await _open_transactions(database):
            awaited -= ended
            await _route_later(database)
        else:
            await asyncio.sleep(_POLL_S)


async def _route_later(database: Database) -> None:
    after: int | None = 0
    while after is not None:
        [(after,)] = await database.fetch("route_later", {"after": after, "limit": ROUTE_BATCH_SIZE})


async def _open_transactions(database: Database) -> set[str]:
    return {row.id for row in await database.fetch("transactions", {})}
