"""Keeps a retired destination's undelivered jobs from a new receiver that reuses its name.

The jobs move to another retired destination, whose name identifies the earlier URL. No replica serves that destination,
and the usual commands list, cancel or discard its jobs. They move back if the earlier URL returns.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.destination import Destination
from relay.operator.subscriptions.store import (
    SUBSCRIPTIONS,
    StoredSubscription,
    parse_subscriptions,
    sync_state_statement,
)
from relay.rules.matching.subscriptions import hash_url
from relay.text.counts import pluralize

_BATCH_SIZE = 1_000
# Leaves room for the suffix in a name of 63 characters.
_MAX_PREFIX = 47


@dataclass(frozen=True, slots=True)
class SetAside:
    """The jobs and timers that were moved from a reused name to the retired destination `moved_to`."""

    destination: str
    moved_to: str
    jobs: int

    @property
    def message(self) -> str:
        """A message with the commands that list the jobs, or send them to the new receiver."""
        return (
            f"{self.destination} was retired and may now have another URL, so {pluralize(self.jobs, 'earlier job')} "
            f"moved to {self.moved_to}: `relay job list --destination {self.moved_to}` lists them; "
            f"`relay sync --inherit {self.destination}` sends them to the current URL, even after newer jobs"
        )


def find_reused(destinations: Iterable[Destination], stored: Mapping[str, StoredSubscription]) -> list[Destination]:
    """Returns the destinations whose name is retired, and is known to have had another URL."""
    return [
        destination
        for destination in destinations
        if (each := stored.get(destination.name))
        and each.retired
        and each.url_hash not in {None, hash_url(destination)}
    ]


def find_changed_urls(
    destinations: Iterable[Destination], stored: Mapping[str, StoredSubscription], generation: int
) -> dict[str, str]:
    """Returns the URL hashes of the registered destinations that are stored with another URL."""
    return {
        destination.name: url_hash
        for destination in destinations
        if (each := stored.get(destination.name))
        and not each.retired
        and each.generation <= generation
        and each.url_hash not in {None, url_hash := hash_url(destination)}
    }


async def record_urls(database: Database, destinations: Iterable[Destination], generation: int) -> None:
    """Stores reloaded URLs, which change without a sync. Raises one of CONFLICT_ERRORS if the registry is locked."""
    async with database.transaction(wait_for_locks=False) as transaction:
        await transaction.fetch("registry_lock", {})
        stored = parse_subscriptions(await transaction.fetch(*SUBSCRIPTIONS))
        changed = find_changed_urls(destinations, stored, generation)
        await transaction.fetch(*sync_state_statement({name: stored[name].subscription for name in changed}, changed))


async def sort_out_old_jobs(
    database: Database,
    destinations: Sequence[Destination],
    stored: Mapping[str, StoredSubscription],
    *,
    inherit: Collection[str],
    actor: str,
) -> list[SetAside]:
    """Leaves each destination only the jobs of its own URL, or all jobs if it is in `inherit`."""
    set_aside = []
    retired = {name for name, each in stored.items() if each.retired}
    for destination in destinations if retired else ():
        name, url_hash = destination.name, hash_url(destination)
        prefix = f"{name[:_MAX_PREFIX]}-retired-"
        if name in inherit:
            returning = {other for other in retired if other.startswith(prefix)}
        else:
            returning = retired & {prefix + url_hash}
            if name in retired and stored[name].url_hash != url_hash:
                moved_to = prefix + (stored[name].url_hash or "unknown")
                if jobs := await _move(database, name, moved_to, actor):
                    set_aside.append(SetAside(name, moved_to, jobs))
        for other in sorted(returning):
            await _move(database, other, name, actor)
    return set_aside


async def _move(database: Database, source: str, target: str, actor: str) -> int:
    parameters = {"source": source, "target": target, "actor": actor, "batch_size": _BATCH_SIZE}
    total, moved = 0, _BATCH_SIZE
    while moved >= _BATCH_SIZE:
        _, [(moved,)] = await database.transact(("registry_lock", {}), ("move_retired_jobs", parameters))
        total += moved
    return total
