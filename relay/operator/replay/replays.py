"""Replays: plans, starts, lists and stops them. The replicas do the work; see relay/replay/replayer.py."""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Literal, NamedTuple

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.database.wake import notify_replicas
from relay.errors import RelayError
from relay.model.notification import NotifyCommand
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.progress import ProgressCallback, estimate_job_count, no_progress
from relay.replay.backfills import list_backfills
from relay.replay.scan import scan_delivered
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import EARLIEST, TimeRange, format_time

#: Entities with more delivered jobs in the range are refused: one transaction makes all of an entity's jobs due.
MAX_JOBS_PER_ENTITY = 10_000
DEFAULT_RATE_PER_S = 100.0
# How many finished jobs one statement scans.
_BATCH_SIZE = 10_000
#: How many such statements one request of a page runs.
MAX_COUNT_BATCHES = 20
_INSTANT = timedelta(microseconds=1)
#: How many replays are listed.
LIST_LIMIT = 100
# How many refused entities are named.
_NAMED = 5

State = Literal["collecting", "sending", "stopping", "stopped", "done"]


@dataclass(slots=True)
class Plan:
    """The jobs that a replay would send, and the first and last time of their delivery.

    `refused` has the number of jobs of each entity with more than 10,000, which is not sent. `kept_since` is the oldest
    delivery that retention has kept. `range` is None without `since` and `until`. `past_expiry` of the jobs are past
    their `expires_at` or `max_age_s`, and are sent all the same.
    """

    destination: str
    jobs: int = 0
    entities: int = 0
    first_at: datetime | None = None
    last_at: datetime | None = None
    refused: dict[str, int] = field(default_factory=dict)
    kept_since: datetime | None = None
    #: What is missing or refused, in sentences.
    remarks: list[str] = field(default_factory=list)
    range: TimeRange | None = None
    past_expiry: int = 0


@dataclass(frozen=True, slots=True)
class Replay:
    """One replay. `jobs` were found so far; of these `delivered` arrived again, and `dead` did not."""

    id: int
    destination: str
    topic: str | None
    entity_key: str | None
    since: datetime
    until: datetime
    limit: int | None
    rate_per_s: float
    refused: list[str]
    actor: str
    why: str | None
    started_at: datetime
    stopped_at: datetime | None
    ended_at: datetime | None
    state: State
    jobs: int
    delivered: int
    dead: int

    @property
    def stop_preview(self) -> str:
        """The effect that a stop would have, as a sentence."""
        sent = self.delivered + self.dead
        return (
            f"replay {self.id} has sent {sent:,} of {pluralize(self.jobs, 'job')}; the other {self.jobs - sent:,} would "
            "not be resent, unless they are already running"
        )


class PartialCount(NamedTuple):
    """A count that has stopped early. It has found so many `jobs`, which were delivered `up_to` this time."""

    jobs: int
    up_to: datetime


class Replays:
    """The replays of delivered jobs. The audit log names `actor` for each start and stop.

    `configured` names the configured destinations, and `max_ages_s` has the `max_age_s` of those that have one.
    """

    def __init__(
        self,
        database: Database,
        *,
        actor: str = "unknown",
        configured: Collection[str] = (),
        max_ages_s: Mapping[str, float] | None = None,
    ) -> None:
        self._database = database
        self._actor = actor
        self._configured = configured
        self._max_ages_s = max_ages_s or {}

    async def plan(self, selection: Selection, progress: ProgressCallback = no_progress) -> Plan:
        """Returns what a replay of the selected delivered jobs would send; `since` and `until` bound their delivery.

        Raises RelayError for an unknown or retired destination, or if no job matches.
        """
        name = str(selection.destination)
        await self._refuse(name)
        [[(now,)], [(kept_since,)]] = await self._database.transact(("now", {}), ("oldest_done", {}))
        since, until = selection.bounds(now)
        plan = Plan(name, kept_since=kept_since, range=selection.time_range(now))
        if kept_since is None:
            plan.remarks.append("no delivered jobs are retained; see retention.done_s")
        else:
            first, last = max(since or kept_since, kept_since), min(until or now, now)
            # The estimate assumes that jobs were delivered at an even rate.
            jobs = await estimate_job_count(self._database) if progress is not no_progress and first < last else None
            total = jobs and round(jobs * ((last - first) / (now - kept_since)))
            await self._count(plan, selection, first, last, lambda done: progress("jobs examined", done, total))
            if not plan.jobs or (since is not None and since < kept_since):
                plan.remarks.append(f"no jobs delivered before {format_time(kept_since)} are retained")
        if plan.past_expiry:
            plan.remarks.append(f"{pluralize(plan.past_expiry, 'job')} past their expiry would be sent too")
        plan.remarks += [
            f"rejected: entity {printable(key)} has {pluralize(jobs, 'job')} in this range, more than the limit of "
            f"{MAX_JOBS_PER_ENTITY:,}"
            for key, jobs in sorted(plan.refused.items())[:_NAMED]
        ]
        if len(plan.refused) > _NAMED:
            plan.remarks.append(f"rejected: {pluralize(len(plan.refused) - _NAMED, 'more entity', 'more entities')}")
        if not plan.jobs:
            within = f" {plan.range.text}" if plan.range else ""
            raise RelayError("; ".join([f"no delivered job of {name} matches{within}", *plan.remarks]))
        return plan

    async def count_partial(self, selection: Selection, before: PartialCount | None) -> tuple[PartialCount, bool]:
        """Continues a count for at most MAX_COUNT_BATCHES. Returns how far it has come, and whether it has ended.

        Raises RelayError if the destination cannot be replayed.
        """
        plan = Plan(str(selection.destination))
        await self._refuse(plan.destination)
        [[(now,)]] = await self._database.transact(("now", {}))
        since, until = selection.bounds(now)
        # The scan begins an instant before `first`, which must be a time too.
        start = max(since or EARLIEST, EARLIEST + _INSTANT)
        jobs, first = (before.jobs, before.up_to + _INSTANT) if before else (0, start)
        rest = replace(selection, limit=selection.limit and max(0, selection.limit - jobs))
        up_to = await self._count(
            plan, rest, first, min(until or now, now), lambda _: None, most_steps=MAX_COUNT_BATCHES
        )
        return PartialCount(jobs + plan.jobs + sum(plan.refused.values()), up_to or now), up_to is None

    async def start(self, plan: Plan, selection: Selection, *, rate_per_s: float, why: str | None) -> Replay:
        """Starts the replay of a plan. Raises RelayError if another one of this destination runs, or a backfill."""
        parameters = {
            "destination": plan.destination,
            "topic": selection.topic,
            "entity_key": selection.entity_key,
            "since": plan.first_at,
            "until": plan.last_at,
            "job_limit": selection.limit,
            "rate_per_s": rate_per_s,
            "refused": list(plan.refused),
            "actor": self._actor,
            "why": why,
        }
        started = await self._database.fetch("replay_start", parameters)
        if not started:
            raise RelayError(
                f"another replay or a backfill of {plan.destination} is in progress; wait for it, or see relay replay "
                "list"
            )
        await notify_replicas(self._database, [NotifyCommand.REPLAY.value])
        return await self.show(started[0].id)

    async def stop(self, replay_id: int, *, why: str | None, dry_run: bool = False) -> Replay:
        """Makes the replicas stop a replay and return its waiting jobs to what they were. Jobs that run are finished.

        Raises RelayError if it has ended.
        """
        stop = {"id": replay_id, "actor": self._actor, "why": why}
        if dry_run:
            replay = await self.show(replay_id)
            stops = replay.stopped_at is None and replay.ended_at is None
        else:
            stopped = await self._database.fetch("replay_stop", stop)
            await notify_replicas(self._database, [NotifyCommand.REPLAY.value])
            replay, stops = await self.show(replay_id), bool(stopped)
        if not stops:
            raise RelayError(f"replay {replay_id} is already {replay.state}")
        return replay

    async def show(self, replay_id: int) -> Replay:
        """Returns one replay. Raises RelayError if there is none with this id."""
        [found] = await self._database.transact(("replays", {"id": replay_id, "limit": 1}))
        if not found:
            raise RelayError(f"there is no replay {replay_id}")
        return _replay(found[0])

    async def list(self) -> list[Replay]:
        """Returns the newest 100 replays, newest first."""
        [found] = await self._database.transact(("replays", {"id": None, "limit": LIST_LIMIT}))
        return [_replay(row) for row in found]

    async def _refuse(self, name: str) -> None:
        """Raises RelayError for a destination that cannot be replayed now."""
        registry = Destinations(self._database)
        await registry.reject_unknown(name, self._configured)
        if any(each.retired for each in await registry.registered() if each.name == name):
            raise RelayError(f"{name} is retired: no replica sends to it")
        backfills = await list_backfills(self._database)
        if any(name in {each.source, each.destination} and not each.ended for each in backfills):
            raise RelayError(f"{name} cannot be replayed while a backfill copies its jobs")

    async def _count(
        self,
        plan: Plan,
        selection: Selection,
        since: datetime,
        until: datetime,
        tell: Callable[[int], None],
        *,
        most_steps: int | None = None,
    ) -> datetime | None:
        """Scans the range in short statements, and counts the matching jobs. `tell` gets the number examined so far.

        Returns the time that it has reached if it stops after `most_steps`.
        """
        counts: Counter[str] = Counter()
        expired: Counter[str] = Counter()
        scan: Parameters = {
            "replay_id": None,
            "destination": plan.destination,
            "topic": selection.topic,
            "refused": [],
            "entity_key": selection.entity_key,
            "until": until,
            "batch_size": _BATCH_SIZE,
            "max_age_s": self._max_ages_s.get(plan.destination),
        }
        after, scanned, left = since - _INSTANT, _BATCH_SIZE, selection.limit
        examined = steps = 0
        while scanned >= _BATCH_SIZE and left != 0 and steps != most_steps:
            steps += 1
            *entities, summary = await scan_delivered(self._database, {**scan, "after": after, "left": left})
            after, scanned = summary.last_at, summary.scanned
            examined += scanned
            tell(examined)
            for row in entities:
                counts[row.entity_key] += row.jobs
                expired[row.entity_key] += row.past_expiry
                left = None if left is None else left - row.jobs
                plan.first_at = min(plan.first_at or row.first_at, row.first_at)
                plan.last_at = max(plan.last_at or row.last_at, row.last_at)
        plan.refused = {key: jobs for key, jobs in counts.items() if key and jobs > MAX_JOBS_PER_ENTITY}
        plan.jobs = counts.total() - sum(plan.refused.values())
        plan.past_expiry = sum(jobs for key, jobs in expired.items() if key not in plan.refused)
        plan.entities = len(counts.keys() - plan.refused.keys() - {""})
        return after if scanned >= _BATCH_SIZE and left != 0 else None


def _replay(row: Row) -> Replay:
    """Returns a row of replays.sql with its state."""
    state: State = "sending" if row.collected else "collecting"
    if row.stopped_at is not None:
        state = "stopping" if row.ended_at is None else "stopped"
    elif row.ended_at is not None:
        state = "done"
    return row.into(Replay, limit=row.job_limit, state=state)
