"""Runs retention without a replica."""

from collections import Counter

from relay.database.connection.pool import Database
from relay.maintenance.deletion import delete_dead, find_old_dead


async def prune_dead(database: Database, age_s: float, *, limit: int) -> Counter[str]:
    """Deletes one batch of dead letters, like a replica that is configured for every destination."""
    [registry] = await database.transact(("registry", {}))
    old = await find_old_dead(database, age_s, configured=[row.name for row in registry], endpoints=True, limit=limit)
    return await delete_dead(database, old.jobs, age_s)
