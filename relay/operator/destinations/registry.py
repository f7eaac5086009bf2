"""Operator actions on the destination registry (outbox.destination): register, retire, pause and resume.

The delivery engine does not use this module.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Literal, NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.wake import notify_replicas
from relay.errors import RelayError, UnknownDestinationError
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS, EndpointPolicy, is_endpoint
from relay.model.notification import NotifyCommand
from relay.model.subscription import Subscription
from relay.multidb.sleep_status import is_visited, sleep_status, visit_intervals_s
from relay.operator.destinations.pause_rules import Pause, Pauses, after_pause, after_resume_all
from relay.operator.destinations.pause_store import load_pauses, lock_pauses, write_pauses
from relay.operator.destinations.remaining_jobs import InheritedJobs, RemainingJobs, count_remaining
from relay.operator.destinations.reused_names import SetAside, sort_out_old_jobs
from relay.operator.endpoints.administration import find_tenant
from relay.operator.endpoints.catalog import CatalogChange, require_syncable, sync_catalog
from relay.operator.status.snapshot import Forecast, Status, forecast, load_status
from relay.operator.subscriptions.removed_topics import RemovedTopicJobs
from relay.operator.subscriptions.store import (
    SUBSCRIPTIONS,
    StoredSubscription,
    parse_subscriptions,
    register_statement,
    sync_state_statement,
)
from relay.replay.backfills import backfilling_destinations
from relay.rules.matching.subscriptions import after_migrate, after_sync, are_disjoint, hash_url
from relay.rules.matching.topics import find_uncovered
from relay.text.counts import join_names
from relay.text.typos import suggest_name

NOTHING_TO_SYNC_ERROR = (
    "destinations: none is configured; add one to the configuration file (--config, RELAY_CONFIG or ./relay.yaml)"
)


@dataclass(frozen=True, slots=True)
class RegisteredDestination:
    """One row of `outbox.destination`."""

    name: str
    topics: tuple[str, ...]
    on_dead: str
    generation: int
    retired: bool
    paused: bool


@dataclass(frozen=True, slots=True)
class PauseResult:
    """The result of pausing a destination. The pause ends automatically at `until`, if set.

    `changed` is false if an identical pause was already in place. `earlier_why` is the reason of the pause that was
    replaced, if any. `backfilled` is true during a backfill, which keeps the destination paused at least until the
    backfill ends. `kept` is the pause that stays in effect instead of a new pause of all databases.
    """

    changed: bool
    earlier_why: str | None
    until: datetime | None
    backfilled: bool
    kept: Pause | None = None


class ResumeResult(NamedTuple):
    """The result of a resume of all databases in one database. `kept` is the pause that is still in effect."""

    was_paused: bool
    kept: Pause | None = None


@dataclass(frozen=True, slots=True)
class SyncResult:
    """The result of `relay sync`.

    `locked` lists destinations that were skipped because another session holds their row locks. `not_configured` lists
    destinations that are registered but missing from the configuration. `left` counts the remaining jobs of each
    destination to retire, even if it was already retired. `inherited` counts the jobs that already existed under a
    newly registered name. `catalogue` is true if the endpoint topic catalog or the endpoint settings changed. `dropped`
    lists the topics that each destination no longer receives, with `ep.*` standing for the catalog. `kept` lists
    those that it still receives although the configuration lacks them. `on_dead` gives the new value for each
    destination whose `on_dead` setting changed.
    """

    registered: list[str]
    retired: list[str]
    locked: list[str]
    not_configured: list[str]
    left: list[RemainingJobs]
    inherited: list[InheritedJobs]
    catalogue: bool = False
    dropped: dict[str, list[str]] = field(default_factory=dict)
    on_dead: dict[str, str] = field(default_factory=dict)
    kept: dict[str, list[str]] = field(default_factory=dict)
    #: The earlier jobs of reused names, which their new receivers do not get.
    set_aside: list[SetAside] = field(default_factory=list)
    #: The waiting jobs of the `dropped` and `kept` topics. Only `relay sync` counts them, so that no replica waits.
    waiting: list[RemovedTopicJobs] = field(default_factory=list)

    @property
    def unlisted(self) -> dict[str, list[str]]:
        """The `dropped` and `kept` topics of each destination, which the configuration no longer lists."""
        return {name: self.dropped.get(name, []) + self.kept.get(name, []) for name in self.dropped | self.kept}


class Destinations:
    """Reads and changes the destination registry. Changes are recorded in the audit log under `actor`."""

    def __init__(self, database: Database, *, actor: str = "unknown") -> None:
        self._database = database
        self._actor = actor

    async def registered(self) -> list[RegisteredDestination]:
        """Returns all registered destinations sorted by name, including retired ones."""
        [rows] = await self._database.transact(("registry", {}))
        return _parse_registry(rows)

    async def sync(
        self,
        destinations: Sequence[Destination],
        *,
        generation: int,
        retire: Sequence[str],
        endpoints: EndpointPolicy | None = None,
        skip_locked: bool = True,
        drop_topics: Collection[str] = (),
        inherit: Collection[str] = (),
        adds_only: bool = False,
    ) -> SyncResult:
        """Registers `destinations` with this `generation`, and retires the destinations named in `retire`.

        Other destinations are not changed. Raises RelayError and changes nothing if the registry has a higher
        generation, if another service seems to own a destination, or if a destination to retire is still configured or
        was never registered. If `skip_locked` is false, a locked destination raises one of CONFLICT_ERRORS, and nothing
        is changed. `drop_topics` are removed from the catalog even if endpoints subscribe to them. The destinations in
        `inherit` get the jobs of a retired destination of the same name, even if its URL was different.

        A starting replica passes `adds_only`. No topic is then removed, and rows that need no change are not locked.
        """
        configured = {d.name: d for d in destinations}
        url_hashes = {d.name: hash_url(d) for d in destinations}
        replaced: dict[str, RegisteredDestination] = {}

        def plan(stored: Mapping[str, StoredSubscription]) -> dict[str, Subscription]:
            return {d.name: _plan_subscription(d, stored.get(d.name), adds_only=adds_only) for d in destinations}

        async def write(batch: Sequence[str], *, wait_for_locks: bool) -> list[str]:
            async with self._database.transaction(wait_for_locks=wait_for_locks) as transaction:
                await transaction.fetch("registry_lock", {})
                known = _parse_registry(await transaction.fetch("registry", {}))
                _validate_sync(set(configured), known, generation, retire)
                stored = parse_subscriptions(await transaction.fetch(*SUBSCRIPTIONS))
                backfilling = {name for name, each in stored.items() if each.is_backfilling}
                writable = set(batch) - backfilling
                batch_plan = {name: each for name, each in plan(stored).items() if name in writable}
                rows = [(name, each.topics, configured[name].on_dead) for name, each in batch_plan.items()]
                registered = await transaction.fetch(
                    *register_statement(rows, generation=generation, actor=self._actor)
                )
                await transaction.fetch(*sync_state_statement(batch_plan, url_hashes))
                to_retire = [name for name in batch if name not in configured]
                retired = await transaction.fetch(
                    "retire", {"names": to_retire, "generation": generation, "actor": self._actor}
                )
            planned.update(batch_plan)
            written = {row.name for row in registered}
            replaced.update({each.name: each for each in known if each.name in written and not each.retired})
            return [row.name for row in (*registered, *retired)]

        # Validate even if there is nothing to write. `write` validates again under the lock, in case of concurrent
        # deployments.
        before, stored_before = await self.validate_sync(destinations, generation, retire, endpoints)
        set_aside = await sort_out_old_jobs(
            self._database, destinations, stored_before, inherit=inherit, actor=self._actor
        )
        # Count existing jobs first. Once a name is registered, replicas may start sending those jobs, and new jobs are
        # routed to it.
        inherited = await self._inherited_jobs(_new_names(destinations, before))
        locked: list[str] = []
        planned = plan(stored_before)
        to_write = [
            d.name
            for d in destinations
            if not (adds_only and _is_stored(d, planned[d.name], stored_before.get(d.name), generation))
        ]
        names = sorted({*to_write, *retire})
        changed = sorted(
            await apply_skipping_locked(names, write, locked)
            if skip_locked
            else await write(names, wait_for_locks=True)
        )
        others = {each.name for each in await self.registered() if not each.retired} - {*configured, *retire}
        dropped = {name: find_uncovered(each.topics, planned[name].topics) for name, each in sorted(replaced.items())}
        kept = {name: find_uncovered(each.topics, configured[name].topics) for name, each in sorted(planned.items())}
        catalog = CatalogChange(changed=False, dropped=[], kept=[])
        if endpoints is not None:
            catalog = await sync_catalog(
                self._database,
                endpoints,
                generation=generation,
                actor=self._actor,
                drop=drop_topics,
                adds_only=adds_only,
            )
        return SyncResult(
            registered=[name for name in changed if name in configured],
            retired=[name for name in changed if name not in configured],
            locked=locked,
            not_configured=sorted(others),
            left=count_remaining(await self.status(), retire) if retire else [],
            set_aside=set_aside,
            inherited=[each for each in inherited if each.destination in changed],
            catalogue=catalog.changed,
            dropped={name: lost for name, lost in {**dropped, ALL_ENDPOINTS: catalog.dropped}.items() if lost},
            # Skip rows without topics: a pause created them, so their `on_dead` is only the column default.
            on_dead={
                name: configured[name].on_dead
                for name, each in sorted(replaced.items())
                if each.topics and each.on_dead != configured[name].on_dead
            },
            kept={name: topics for name, topics in {**kept, ALL_ENDPOINTS: catalog.kept}.items() if topics},
        )

    async def validate_sync(
        self,
        destinations: Sequence[Destination],
        generation: int,
        retire: Sequence[str],
        endpoints: EndpointPolicy | None,
    ) -> tuple[list[RegisteredDestination], dict[str, StoredSubscription]]:
        """Returns the registry and its subscriptions. Raises RelayError if `sync` would reject these arguments."""
        registry_rows, subscription_rows = await self._database.transact(("registry", {}), SUBSCRIPTIONS)
        registered, stored = _parse_registry(registry_rows), parse_subscriptions(subscription_rows)
        _validate_sync({each.name for each in destinations}, registered, generation, retire)
        await self._reject_taken_names(destinations, stored)
        if endpoints is not None:
            await require_syncable(self._database, endpoints, generation=generation)
        return registered, stored

    async def _reject_taken_names(
        self, destinations: Sequence[Destination], stored: Mapping[str, StoredSubscription]
    ) -> None:
        """Raises RelayError if replicas serve a destination with another URL and none of its configured topics."""
        different = {
            d.name: each.subscription.topics
            for d in destinations
            if (each := stored.get(d.name))
            and not each.retired
            and each.url_hash not in {None, hash_url(d)}
            and are_disjoint(each.subscription.topics, d.topics)
        }
        if different and (taken := sorted(different.keys() & (await self.served_names() or set()))):
            raise RelayError(
                f"{taken[0]}: running replicas serve this destination with another URL and other topics "
                f"({join_names(different[taken[0]])}), so it seems to belong to another service; choose another "
                "name, or if the destination is yours, change its URL and its topics in separate deployments; nothing "
                "was changed"
            )

    async def _inherited_jobs(self, names: Collection[str]) -> list[InheritedJobs]:
        if not names:
            return []
        found = count_remaining(await self.status(), names)
        [[(now,)]] = await self._database.transact(("now", {}))
        return [InheritedJobs(each.destination, each.waiting, each.running, each.dead, each.cap, now) for each in found]

    async def reject_unknown(self, destination: str, configured: Collection[str]) -> None:
        """Raises UnknownDestinationError if the destination is neither configured nor registered, as with a typo."""
        known = {*configured, *(r.name for r in await self.registered())}
        if destination not in known:
            raise UnknownDestinationError(unknown_destination_error(destination, known))

    async def reject_unknown_filter(self, destination: str, configured: Collection[str]) -> None:
        """Like `reject_unknown`, but for a job filter, where `destination` may also name an endpoint."""
        if is_endpoint(destination):
            await find_tenant(self._database, destination)
        else:
            await self.reject_unknown(destination, configured)

    async def pause(
        self,
        destination: str,
        why: str,
        *,
        for_s: float | None = None,
        shared: bool = False,
        is_confirmed: Callable[[Pause], bool] = lambda _: False,
    ) -> PauseResult:
        """Stops all replicas from claiming a destination's jobs, for `for_s` seconds or until `resume` is called.

        Requests in flight finish normally. Replaces the reason and end time of any earlier pause.

        `shared` means that the pause is for all databases, including those that are added later. It then leaves a
        longer pause alone, unless the user has confirmed that pause (`is_confirmed`).
        """
        async with self._database.transaction() as transaction:
            before, now, is_backfilling = await lock_pauses(transaction, destination)
            new, earlier = _new_pause(why, now, for_s, shared=shared), before.current
            after = after_pause(before.without_current() if earlier and is_confirmed(earlier) else before, new)
            changed = await write_pauses(transaction, destination, after, actor=self._actor)
        earlier_why = earlier.text if earlier and earlier is not after.covered else None
        kept = None if after.current is new else after.current
        return PauseResult(changed, earlier_why, new.until, is_backfilling, kept)

    async def resume(self, destination: str, *, now: bool = False, why: str | None = None) -> bool:
        """Ends every pause of the destination in this database. Returns false if the destination was not paused.

        If `now` is true, also calls `end_waits`. Raises RelayError during a backfill, but first cancels any operator
        pause, so that the destination resumes when the backfill ends.
        """
        return (await self._resume(destination, lambda _: Pauses(), now=now, why=why)).was_paused

    async def resume_shared(
        self,
        destination: str,
        *,
        now: bool = False,
        why: str | None = None,
        is_known: Callable[[Pause], bool] = lambda _: True,
        is_confirmed: Callable[[Pause], bool] = lambda _: False,
    ) -> ResumeResult:
        """Like `resume`, as part of a resume of all databases, which leaves this database's own pause alone.

        A form also leaves alone any other pause that it did not show (`is_known`). Any pause ends if `is_confirmed`.
        """

        def decide(before: Pauses) -> Pauses:
            if before.current and is_confirmed(before.current):
                return before.without_current()
            return before if before.common and not is_known(before.common) else after_resume_all(before)

        return await self._resume(destination, decide, now=now, why=why)

    async def _resume(
        self, destination: str, decide: Callable[[Pauses], Pauses], *, now: bool, why: str | None
    ) -> ResumeResult:
        resume = {"name": destination, "actor": self._actor, "why": why}
        async with self._database.transaction() as transaction:
            await transaction.fetch("destination_lock", resume)
            before, _, is_backfilling = await load_pauses(transaction, destination)
            if (after := decide(before)).current:
                await write_pauses(transaction, destination, after, actor=self._actor)
                return ResumeResult(was_paused=True, kept=after.current)
            found = await transaction.fetch("backfill_unpause" if is_backfilling else "resume", resume)
        if is_backfilling:
            raise _backfilling_error(destination)
        if now:
            await self.end_waits(destination, why=why)
        else:
            await notify_replicas(self._database, [destination])
        return ResumeResult(was_paused=bool(found))

    async def end_waits(self, destination: str, *, why: str | None = None, sends_retry: bool = True) -> None:
        """Makes all replicas stop waiting for the circuit breaker or a Retry-After within 5 s. A pause continues.

        If `sends_retry` is true and no job is due, the next waiting retry is made due.
        """
        resume = {"name": destination, "actor": self._actor, "why": why}
        await self._database.transact(("resume_now", resume), *([("resume_early_try", resume)] if sends_retry else []))
        await notify_replicas(self._database, [destination, NotifyCommand.RESUME.value])

    async def forecast_kept(
        self, destination: str, verb: Literal["pause", "resume"], *, for_s: float | None = None
    ) -> Pause | None:
        """Returns the pause that a pause or resume of all databases would leave alone."""
        before, now, _ = await load_pauses(self._database, destination)
        new = _new_pause("", now, for_s, shared=True)
        after = after_pause(before, new) if verb == "pause" else after_resume_all(before)
        return None if after.current is new else after.current

    async def forecast(
        self, destination: str, verb: Literal["pause", "resume"], *, now: bool = False, may_count: bool = True
    ) -> Forecast:
        """Dry run of a pause or resume: returns what would change. Raises RelayError if it would be rejected."""
        if verb == "resume" and destination in await backfilling_destinations(self._database):
            raise _backfilling_error(destination)
        return forecast(await self.status(may_count=may_count), destination, verb, now=now)

    async def status(self, *, may_count: bool = True) -> Status:
        """Returns the outbox status. `may_count` allows counting a large backlog if the replicas have not done so."""
        return await load_status(self._database, len(await self.registered()), may_count=may_count)

    async def is_asleep(self) -> bool:
        """Whether the database is sleeping: no replica stays connected, and replicas only check it periodically."""
        replicas, visits = await self._database.transact(("replicas", {}), ("last_visit", {}))
        return sleep_status(visits, replicas) is not None

    async def served_names(self) -> set[str] | None:
        """Returns the destinations of the replicas that are connected or check periodically; None if there are none."""
        replicas, visits = await self._database.transact(("replicas", {}), ("last_visit", {}))
        visited = {name for name in visit_intervals_s(visits) if is_visited(name, visits, replicas)}
        return visited.union(*(row.destinations for row in replicas)) if replicas or visits else None


def unknown_destination_error(destination: str, known: Collection[str]) -> str:
    """Returns the error message for an unknown destination, which suggests a similar name or lists all names."""
    if is_endpoint(destination):
        return (
            f"{destination} is an endpoint, but this operation requires a configured destination; see "
            "`relay endpoint -h`"
        )
    suggestion = suggest_name(destination, known)
    hint = f"did you mean {suggestion}?" if suggestion else f"known destinations: {', '.join(sorted(known)) or 'none'}"
    return f"there is no destination {destination}; {hint}"


def locked_destination_error(name: str) -> str:
    """Returns the error message for a destination in `SyncResult.locked`."""
    return f"{name} was not changed: another session holds its row lock in outbox.destination; try again"


def _backfilling_error(destination: str) -> RelayError:
    return RelayError(f"{destination} is being backfilled and will resume when the backfill finishes")


def _new_pause(why: str, now: datetime, for_s: float | None, *, shared: bool) -> Pause:
    return Pause(why, None if for_s is None else now + timedelta(seconds=for_s), "shared" if shared else "own")


def _parse_registry(rows: Sequence[Row]) -> list[RegisteredDestination]:
    return [row.into(RegisteredDestination, topics=tuple(row.topics)) for row in rows]


def _plan_subscription(destination: Destination, stored: StoredSubscription | None, *, adds_only: bool) -> Subscription:
    before = Subscription() if stored is None else stored.subscription
    keeps_topics = adds_only and stored is not None and not stored.retired
    return (after_migrate if keeps_topics else after_sync)(before, destination.topics)


def _is_stored(
    destination: Destination, planned: Subscription, stored: StoredSubscription | None, generation: int
) -> bool:
    """Whether a write would change only the order of topics. It would also postpone `destination_unregistered`."""
    return (
        stored is not None
        and not stored.retired
        and (stored.on_dead, stored.generation, stored.url_hash)
        == (destination.on_dead, generation, hash_url(destination))
        and set(stored.subscription.topics) == set(planned.topics)
        and stored.subscription._replace(topics=()) == planned._replace(topics=())
    )


def _new_names(configured: Sequence[Destination], known: Sequence[RegisteredDestination]) -> set[str]:
    """Returns the configured destinations that are unregistered, are retired, or are getting their first topics.

    A registered destination has no topics if it was created by a pause, or if it was being prepared for removal.
    """
    topics = {each.name: each.topics for each in known if not each.retired}
    return {each.name for each in configured if each.name not in topics or (each.topics and not topics[each.name])}


def reject_older_generation(known: Sequence[RegisteredDestination], generation: int) -> None:
    """Raises RelayError if a newer deployment has registered one of these destinations."""
    newest = max((each.generation for each in known), default=0)
    if newest > generation:
        raise RelayError(
            f"the registry has generation {newest}, but this configuration has registry.generation {generation}: "
            "a newer deployment wrote the registry; nothing was changed"
        )


def _validate_sync(
    configured: set[str], known: Sequence[RegisteredDestination], generation: int, retire: Sequence[str]
) -> None:
    reject_older_generation(known, generation)
    if still_configured := sorted(configured & set(retire)):
        raise RelayError(
            f"{', '.join(still_configured)}: still configured; remove it from the configuration before you retire it"
        )
    names = {each.name for each in known}
    if unknown := sorted(set(retire) - names):
        raise RelayError(
            f"{', '.join(unknown)}: never registered; registered destinations: {', '.join(sorted(names)) or 'none'}"
        )
