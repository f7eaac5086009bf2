"""The registry of destinations: registers, retires, pauses and resumes them. The engine does not use it."""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import as_jsonb
from relay.database.wake import notify_replicas
from relay.errors import RelayError, UnknownDestinationError
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS, EndpointPolicy, is_endpoint
from relay.model.notification import NotifyCommand
from relay.multidb.sleep_status import is_visited, sleep_status, visit_intervals_s
from relay.operator.destinations.remaining_jobs import InheritedJobs, RemainingJobs, count_remaining
from relay.operator.endpoints.administration import find_tenant
from relay.operator.endpoints.catalog import list_topics, require_syncable, sync_catalog
from relay.operator.status.snapshot import Forecast, Status, forecast, load_status
from relay.replay.backfills import backfilling_destinations
from relay.rules.matching.discard import enabled_rules
from relay.rules.matching.topics import find_uncovered
from relay.text.escaping import printable
from relay.text.typos import suggest_name

# The first release that knows the setting `requests`.
_REQUESTS_SINCE = (1, 2)
# The same for its keys `body`, `content_type` and `send_body`.
_BODIES_SINCE = (1, 5)
# The same for `when`, `otherwise` and `query`.
_CONDITIONS_SINCE = (1, 14)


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
    """The result of an operator's pause, which ends by itself at `until`.

    It is not `changed` if the destination had this very pause. `earlier_why` is the reason of the pause that it had. If
    it is being `backfilled`, it stays paused at least until that ends.
    """

    changed: bool
    earlier_why: str | None
    until: datetime | None
    backfilled: bool


@dataclass(frozen=True, slots=True)
class SyncResult:
    """The result of `relay sync`.

    `locked` destinations are unchanged, because another session holds their row locks. `not_configured` destinations
    are registered, but missing from the configuration. `left` tells what remains of each destination to retire, even
    if it was retired before. `inherited` has the jobs that were there for a name before it was registered now.
    `catalogue` says whether the topics or settings of endpoints were changed. `dropped` has the topics that each
    destination got until now, with `ep.*` for the catalogue, and `on_dead` the new value where that has changed.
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


class Destinations:
    """The registered destinations. The audit log names `actor` for each change."""

    def __init__(self, database: Database, *, actor: str = "unknown") -> None:
        self._database = database
        self._actor = actor

    async def registered(self) -> list[RegisteredDestination]:
        """Returns every registered destination by name, including retired ones."""
        [rows] = await self._database.transact(("registry", {}))
        return _registered(rows)

    async def sync(
        self,
        destinations: Sequence[Destination],
        *,
        generation: int,
        retire: Sequence[str],
        endpoints: EndpointPolicy | None = None,
        skip_locked: bool = True,
    ) -> SyncResult:
        """Registers `destinations` with this `generation`, and retires the destinations named in `retire`.

        Other destinations stay as they are. Raises RelayError and changes nothing if the registry has a higher
        generation, if a destination to retire is still configured or was never registered, or if a live replica would
        ignore the rules or the `requests` of a destination, or the `endpoints`. Without `skip_locked`, a locked
        destination raises one of CONFLICTS, and nothing is changed either.
        """
        configured = {d.name: d for d in destinations}
        deploy = {"generation": generation, "actor": self._actor}
        replaced: dict[str, RegisteredDestination] = {}

        async def write(some: Sequence[str], *, wait_for_locks: bool) -> list[str]:
            async with self._database.transaction(wait_for_locks=wait_for_locks) as transaction:
                await transaction.fetch("registry_lock", {})
                known = _registered(await transaction.fetch("registry", {}))
                _refuse(set(configured), known, generation, retire)
                wanted = [configured[name] for name in some if name in configured]
                columns = {
                    "names": [each.name for each in wanted],
                    "topics": [as_jsonb(list(each.topics)) for each in wanted],
                    "on_dead": [each.on_dead for each in wanted],
                }
                registered = await transaction.fetch("register", {**columns, **deploy})
                unwanted = [name for name in some if name not in configured]
                retired = await transaction.fetch("retire", {"names": unwanted, **deploy})
            written = {row.name for row in registered}
            replaced.update({each.name: each for each in known if each.name in written and not each.retired})
            return [row.name for row in (*registered, *retired)]

        # Checked even if there is nothing to write. `write` checks again under the lock, for concurrent deploys.
        before = await self.registered()
        _refuse(set(configured), before, generation, retire)
        await self.reject_unsupported_settings(destinations)
        if endpoints is not None:
            await require_syncable(self._database, endpoints, generation=generation)
        # Counted first: replicas may begin to send them, and new jobs are routed, as soon as the name is registered.
        inherited = await self._inherited(_new_names(destinations, before))
        locked: list[str] = []
        names = sorted({*configured, *retire})
        changed = sorted(
            await apply_skipping_locked(names, write, locked)
            if skip_locked
            else await write(names, wait_for_locks=True)
        )
        others = {each.name for each in await self.registered() if not each.retired} - {*configured, *retire}
        dropped = {
            name: find_uncovered(each.topics, configured[name].topics) for name, each in sorted(replaced.items())
        }
        catalogue, dropped[ALL_ENDPOINTS] = await self._sync_catalogue(endpoints, generation)
        return SyncResult(
            registered=[name for name in changed if name in configured],
            retired=[name for name in changed if name not in configured],
            locked=locked,
            not_configured=sorted(others),
            left=count_remaining(await self.status(), retire) if retire else [],
            inherited=[each for each in inherited if each.destination in changed],
            catalogue=catalogue,
            dropped={name: lost for name, lost in dropped.items() if lost},
            # A row that only a pause has added has no topics, and an `on_dead` that nobody chose.
            on_dead={
                name: configured[name].on_dead
                for name, each in sorted(replaced.items())
                if each.topics and each.on_dead != configured[name].on_dead
            },
        )

    async def _sync_catalogue(self, policy: EndpointPolicy | None, generation: int) -> tuple[bool, list[str]]:
        """Returns whether the catalogue or the settings of endpoints were changed, and the topics that were removed."""
        if policy is None:
            return False, []
        before = {each.name for each in await list_topics(self._database)}
        changed = await sync_catalog(self._database, policy, generation=generation, actor=self._actor)
        return changed, sorted(before - {each.name for each in policy.topics}) if changed else []

    async def unsupported_settings_error(self, destinations: Sequence[Destination]) -> str | None:
        """Returns a sentence if these destinations have rules or `requests`, which a running replica would ignore."""
        return (
            await self._ignored_discards(destinations)
            or await self._ignored_requests(destinations)
            or await self._ignored_bodies(destinations)
            or await self._ignored_conditions(destinations)
        )

    async def _replicas_before(self, release: tuple[int, int]) -> list[str]:
        replicas, last, earlier = await self._database.transact(("replicas", {}), ("last_visit", {}), ("visitors", {}))
        # A visitor counts beside connected replicas too, since it connects when it finds work.
        versions = {row.seen_by: row.version for row in (*earlier, *last)}
        versions |= {row.name: row.version for row in replicas}
        return [printable(name) for name, version in versions.items() if _release(version) < release]

    async def _ignored_conditions(self, destinations: Sequence[Destination]) -> str | None:
        having = [each.name for each in destinations if any(form.has_when_or_query for form in each.requests)]
        if not having or not (older := await self._replicas_before(_CONDITIONS_SINCE)):
            return None
        return (
            f"the requests of {', '.join(having)} set when or query, but replicas of an earlier release are running "
            f"or visiting ({', '.join(older)}) and would send jobs without these settings; upgrade all replicas "
            "first, then add the setting"
        )

    async def _ignored_bodies(self, destinations: Sequence[Destination]) -> str | None:
        having = [each.name for each in destinations if any(form.overrides_content for form in each.requests)]
        if not having or not (older := await self._replicas_before(_BODIES_SINCE)):
            return None
        return (
            f"the requests of {', '.join(having)} set body, content_type or send_body, but replicas of an earlier "
            f"release are running or visiting ({', '.join(older)}) and would send the unmodified payload; upgrade all "
            "replicas first, then add the setting"
        )

    async def _ignored_requests(self, destinations: Sequence[Destination]) -> str | None:
        if not (having := [f"{each.name} sets requests" for each in destinations if each.requests]):
            return None
        replicas, visits = await self._database.transact(("replicas", {}), ("last_visit", {}))
        versions = {row.name: row.version for row in replicas}
        if sleep := sleep_status(visits, replicas):
            versions[sleep.seen_by] = sleep.version
        if not (
            older := [printable(name) for name, version in versions.items() if _release(version) < _REQUESTS_SINCE]
        ):
            return None
        return (
            f"{', '.join(having)}, but replicas of an earlier release are running ({', '.join(older)}) and would POST "
            "every job to the base url; upgrade all replicas first, then add the setting"
        )

    async def _ignored_discards(self, destinations: Sequence[Destination]) -> str | None:
        ruled = [f"{each.name} sets {' and '.join(rules)}" for each in destinations if (rules := enabled_rules(each))]
        [replicas] = await self._database.transact(("replicas", {})) if ruled else [[]]
        if not (older := [printable(row.name) for row in replicas if not row.knows_rules]):
            return None
        return (
            f"{', '.join(ruled)}, but replicas of an earlier release are running ({', '.join(older)}) and would send "
            "the jobs that these settings discard; upgrade all replicas first, then add the settings"
        )

    async def reject_unsupported_settings(self, destinations: Sequence[Destination]) -> None:
        """Raises RelayError with the sentence of `unsupported_settings_error`, if there is one."""
        if sentence := await self.unsupported_settings_error(destinations):
            raise RelayError(f"{sentence}; nothing was changed")

    async def _inherited(self, names: Collection[str]) -> list[InheritedJobs]:
        if not names:
            return []
        found = count_remaining(await self.status(), names)
        [[(now,)]] = await self._database.transact(("now", {}))
        return [InheritedJobs(each.destination, each.waiting, each.running, each.dead, each.cap, now) for each in found]

    async def reject_unknown(self, destination: str, configured: Collection[str]) -> None:
        """Raises RelayError for a destination that is neither configured nor registered, such as a misspelt one."""
        known = {*configured, *(r.name for r in await self.registered())}
        if destination not in known:
            raise UnknownDestinationError(unknown_destination_error(destination, known))

    async def reject_unknown_filter(self, destination: str, configured: Collection[str]) -> None:
        """Like `reject_unknown`, for a selection of jobs, which may also name an endpoint."""
        if is_endpoint(destination):
            await find_tenant(self._database, destination)
        else:
            await self.reject_unknown(destination, configured)

    async def pause(self, destination: str, why: str, *, for_s: float | None = None) -> PauseResult:
        """Stops every replica from claiming jobs of a destination, for `for_s` seconds or until `resume`.

        Requests in flight are finished. This replaces the reason and the end of any earlier pause.
        """
        pause = {"name": destination, "why": why, "for_s": for_s, "actor": self._actor}
        _, _, [row] = await self._database.transact(
            ("destination_add", pause), ("destination_lock", pause), ("pause_set", pause)
        )
        return row.into(PauseResult)

    async def resume(
        self, destination: str, *, now: bool = False, why: str | None = None, sends_retry: bool = True
    ) -> bool:
        """Ends a pause. Returns false if the destination was not paused.

        With `now`, every replica also ends the wait of its circuit breaker, or of a Retry-After, within 5 s. If
        it `sends_retry`, a waiting retry then becomes due unless a job is. Raises RelayError during a backfill, whose
        end then resumes the destination in spite of an earlier pause.
        """
        resume = {"name": destination, "actor": self._actor, "why": why}
        await self._database.transact(("backfill_unpause", resume))
        await self._refuse_backfilled(destination)
        retry = [("resume_early_try", resume)] if sends_retry else []
        end_waits = [("resume_now", resume), *retry] if now else []
        found, *_ = await self._database.transact(("resume", resume), *end_waits)
        await notify_replicas(self._database, [destination, NotifyCommand.RESUME.value] if now else [destination])
        return bool(found)

    async def forecast(
        self, destination: str, verb: Literal["pause", "resume"], *, now: bool = False, may_count: bool = True
    ) -> Forecast:
        """Returns what a pause or resumption would change. Raises RelayError if it would be refused."""
        if verb == "resume":
            await self._refuse_backfilled(destination)
        return forecast(await self.status(may_count=may_count), destination, verb, now=now)

    async def _refuse_backfilled(self, destination: str) -> None:
        if destination in await backfilling_destinations(self._database):
            raise RelayError(f"{destination} is being backfilled and will resume when the backfill finishes")

    async def status(self, *, may_count: bool = True) -> Status:
        """Returns a snapshot of the outbox. It `may_count` a large backlog by itself, where the replicas have not."""
        return await load_status(self._database, len(await self.registered()), may_count=may_count)

    async def is_asleep(self) -> bool:
        """Whether replicas only visit the database."""
        replicas, visits = await self._database.transact(("replicas", {}), ("last_visit", {}))
        return sleep_status(visits, replicas) is not None

    async def served_names(self) -> set[str] | None:
        """Returns the destinations that a live or visiting replica has, or None if there is no such replica."""
        replicas, visits = await self._database.transact(("replicas", {}), ("last_visit", {}))
        visited = {name for name in visit_intervals_s(visits) if is_visited(name, visits, replicas)}
        return visited.union(*(row.destinations for row in replicas)) if replicas or visits else None


def unknown_destination_error(destination: str, known: Collection[str]) -> str:
    """Returns the error message for an unknown destination, with the intended name or all known names."""
    if is_endpoint(destination):
        return (
            f"{destination} is an endpoint, but this operation requires a configured destination; see "
            "`relay endpoint -h`"
        )
    near = suggest_name(destination, known)
    hint = f"did you mean {near}?" if near else f"known destinations: {', '.join(sorted(known)) or 'none'}"
    return f"there is no destination {destination}; {hint}"


def _release(version: str) -> tuple[int, ...]:
    """Returns the major and the minor number of a version."""
    return tuple(map(int, re.findall(r"[0-9]+", version)[:2]))


def _registered(rows: Sequence[Row]) -> list[RegisteredDestination]:
    return [row.into(RegisteredDestination, topics=tuple(row.topics)) for row in rows]


def _new_names(configured: Sequence[Destination], known: Sequence[RegisteredDestination]) -> set[str]:
    """Returns the names of the configured destinations that are not registered, are retired, or get their first topics.

    A destination has no topics if only a pause has added it, or if it was about to be removed.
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


def _refuse(
    configured: set[str], known: Sequence[RegisteredDestination], generation: int, retire: Sequence[str]
) -> None:
    reject_older_generation(known, generation)
    if still := sorted(configured & set(retire)):
        raise RelayError(f"{', '.join(still)}: still configured; remove it from the configuration before you retire it")
    names = {each.name for each in known}
    if unknown := sorted(set(retire) - names):
        raise RelayError(
            f"{', '.join(unknown)}: never registered; registered destinations: {', '.join(sorted(names)) or 'none'}"
        )
