"""Plans, starts, lists and stops replays of delivered jobs. Replicas execute them; see relay/replay/replayer.py."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Literal, NamedTuple

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.database.wake import notify_replicas
from relay.engine.resend import choice
from relay.engine.resend import store as resends
from relay.engine.resend.totals import EntityTotals
from relay.errors import RelayError
from relay.model.notification import NotifyCommand
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.progress import ProgressCallback, estimate_job_count, no_progress
from relay.operator.replay.obstacles import find_obstacles, running_message
from relay.operator.replay.selected_jobs import SelectedJobs
from relay.replay.backfills import list_backfills
from relay.replay.scan import preview_delivered
from relay.rules.matching.topics import matching_patterns
from relay.text.counts import pluralize
from relay.text.times import EARLIEST, TimeRange, format_time

DEFAULT_RATE_PER_S = 100.0
# How many finished jobs one statement scans.
_BATCH_SIZE = 10_000
#: The maximum number of batches that one dashboard request scans when it counts the jobs for a replay.
MAX_COUNT_BATCHES = 20
_MICROSECOND = timedelta(microseconds=1)
#: The maximum number of replays listed.
LIST_LIMIT = 100
# The number of entities that one statement examines for the effect of a stop.
_STOP_BATCH_SIZE = 1_000

State = Literal["collecting", "sending", "stopping", "stopped", "done"]


@dataclass(slots=True)
class Plan:
    """A preview of the jobs that a replay would send. `first_at` and `last_at` are their first and last delivery times.

    `jobs` includes `later_jobs`, which are not selected but follow a selected job of their entity. If `needs_choice` is
    true, they exceed the topic, end time or limit, so the replay needs `with_later` or `force`. `skipped` counts the
    selected jobs whose later job cannot be resent, and `unsubscribed` counts the jobs whose topic the destination
    no longer subscribes to. `refused` is always empty.

    `kept_since` is the time of the oldest retained delivery. `range` is None if neither `since` nor `until` was given.
    `past_expiry` counts the jobs that are past their `expires_at` or `max_age_s`, which are sent anyway.

    `jobs` can grow: unless the replay is forced, it adds the jobs that are delivered to its entities in the meantime.
    If the destination is `paused`, the replay waits. It cannot start until the replay `running_replay` has ended.
    """

    destination: str
    jobs: int = 0
    entities: int = 0
    first_at: datetime | None = None
    last_at: datetime | None = None
    refused: dict[str, int] = field(default_factory=dict)
    kept_since: datetime | None = None
    #: Notices for the operator about pruned history, expired or skipped jobs, a pause and a running replay.
    remarks: list[str] = field(default_factory=list)
    range: TimeRange | None = None
    past_expiry: int = 0
    later_jobs: int = 0
    needs_choice: bool = False
    skipped: int = 0
    unsubscribed: int = 0
    paused: bool = False
    running_replay: int | None = None

    def check(self, *, with_later: bool) -> None:
        """Raises RelayError if a replay is running, every job is skipped, or the later jobs need the user's consent."""
        if self.running_replay:
            raise RelayError(f"nothing was sent; {running_message(self.destination, self.running_replay)}")
        if not self.jobs:
            raise RelayError(f"nothing was sent; {choice.skipped_message(self.skipped)}")
        if self.needs_choice and not with_later:
            raise RelayError(f"nothing was sent: {choice.choice_message(self.later_jobs)}")


@dataclass(frozen=True, slots=True)
class Replay:
    """A replay and its progress.

    `jobs` counts the jobs found so far. Of those, `delivered` were delivered again, `dead` became dead letters,
    `refused_jobs` were rejected by the receiver as duplicates, and `skipped` could not be resent safely. `force` is
    true if only the selected jobs are sent. In the result of a stop, `finishing` counts the jobs that are still sent.
    """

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
    refused_jobs: int = 0
    skipped: int = 0
    force: bool = False
    finishing: int = 0

    @property
    def stop_preview(self) -> str:
        """A message that describes what stopping the replay now would do."""
        sent = self.delivered + self.dead + self.refused_jobs
        text = f"replay {self.id} has sent {sent:,} of {pluralize(self.jobs, 'job')}; "
        rest = max(0, self.jobs - sent - self.finishing)
        text += f"{self.finishing:,} would still be sent to finish their entities, and " if self.finishing else ""
        return f"{text}the other {rest:,} would not be resent, unless they are already running"


class PartialCount(NamedTuple):
    """The progress of an incremental count: `jobs` matching jobs were delivered up to the time `up_to`."""

    jobs: int
    up_to: datetime


class Replays:
    """Manages replays of delivered jobs. Each start and stop is recorded in the audit log under `actor`.

    `configured` contains the names of the configured destinations. `max_ages_s` maps a destination's name to its
    `max_age_s` setting, if it has one.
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

    async def plan(
        self, selection: Selection, progress: ProgressCallback = no_progress, *, force: bool = False
    ) -> Plan:
        """Returns a preview of the jobs that a replay would send. The selection's time range applies to delivery times.

        With `force`, no job is added or skipped. Raises RelayError if the destination cannot be replayed, or if no job
        matches.
        """
        name = str(selection.destination)
        await self._check_replayable(name)
        [[(now,)], [(kept_since,)]] = await self._database.transact(("now", {}), ("oldest_done", {}))
        since, until = selection.bounds(now)
        plan = Plan(name, kept_since=kept_since, range=selection.time_range(now))
        if kept_since is None:
            plan.remarks.append("no delivered jobs are retained; see retention.done_s")
        else:
            first, last = max(since or kept_since, kept_since), min(until or now, now)
            # Estimate the total for the progress display, assuming that jobs were delivered at an even rate.
            jobs = await estimate_job_count(self._database) if progress is not no_progress and first < last else None
            total = jobs and round(jobs * ((last - first) / (now - kept_since)))
            totals = None if force else EntityTotals(self._database, name)
            await self._count(
                plan, selection, first, last, lambda n: progress("jobs examined", n, total), totals=totals
            )
            if totals and plan.later_jobs:
                is_over_limit = plan.jobs > (selection.limit or plan.jobs)
                plan.needs_choice = is_over_limit or _exceeds(totals, selection.topic, until)
            if not plan.first_at or (since is not None and since < kept_since):
                plan.remarks.append(f"no jobs delivered before {format_time(kept_since)} are retained")
        if plan.past_expiry:
            plan.remarks.append(f"{pluralize(plan.past_expiry, 'job')} past their expiry would be sent too")
        if plan.skipped:
            plan.remarks.append(choice.skipped_message(plan.skipped))
        if plan.unsubscribed:
            plan.remarks.append(choice.unsubscribed_message(plan.unsubscribed))
        if not plan.first_at:
            within = f" {plan.range.text}" if plan.range else ""
            raise RelayError("; ".join([f"no delivered job of {name} matches{within}", *plan.remarks]))
        obstacles = await find_obstacles(self._database, name)
        plan.paused, plan.running_replay = obstacles.paused, obstacles.running_replay
        plan.remarks += obstacles.remarks
        return plan

    async def is_range_small(self, selection: Selection) -> bool:
        """Whether one call of `count_partial` would certainly finish. Checking that is much cheaper than the call."""
        [[(now,)]] = await self._database.transact(("now", {}))
        since, until = selection.bounds(now)
        cap = _BATCH_SIZE * MAX_COUNT_BATCHES
        parameters = {"since": since or EARLIEST, "until": until or now, "cap": cap}
        return await self._database.fetch("replay_range_size", parameters) != [(cap,)]

    async def count_partial(self, selection: Selection, before: PartialCount | None) -> tuple[PartialCount, bool]:
        """Counts the matching jobs incrementally, scanning up to MAX_COUNT_BATCHES batches from where `before` stopped.

        Returns the running count and whether it is complete. Raises RelayError if the destination cannot be replayed.
        """
        plan = Plan(str(selection.destination))
        await self._check_replayable(plan.destination)
        [[(now,)]] = await self._database.transact(("now", {}))
        since, until = selection.bounds(now)
        # The scan starts one microsecond before `first`, so leave room to avoid a datetime underflow.
        start = max(since or EARLIEST, EARLIEST + _MICROSECOND)
        jobs, first = (before.jobs, before.up_to + _MICROSECOND) if before else (0, start)
        remaining = replace(selection, limit=selection.limit and max(0, selection.limit - jobs))
        up_to = await self._count(
            plan, remaining, first, min(until or now, now), lambda _: None, max_batches=MAX_COUNT_BATCHES
        )
        return PartialCount(jobs + plan.jobs, up_to or now), up_to is None

    async def start(
        self,
        plan: Plan,
        selection: Selection,
        *,
        rate_per_s: float,
        why: str | None,
        with_later: bool = False,
        force: bool = False,
    ) -> Replay:
        """Starts the planned replay. `force` must be the same as for `plan`.

        Raises RelayError as `Plan.check` does, or if the destination has a replay or backfill in progress.
        """
        plan.check(with_later=with_later)
        parameters = {
            "destination": plan.destination,
            "topic": selection.topic,
            "entity_key": selection.entity_key,
            "since": plan.first_at,
            "until": plan.last_at,
            "job_limit": selection.limit,
            "rate_per_s": rate_per_s,
            "exact": force,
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

    async def stop(self, replay_id: int, *, why: str | None, force: bool = False, dry_run: bool = False) -> Replay:
        """Requests that a replay stop. The entities that have begun finish, unless `force` is true.

        Replicas restore the other waiting jobs to their earlier state. Raises RelayError if the replay has ended or is
        already stopping.
        """
        if dry_run:
            replay = await self.show(replay_id)
            is_stoppable = replay.ended_at is None and (force or replay.stopped_at is None)
        else:
            parameters = {"id": replay_id, "force": force, "actor": self._actor, "why": why}
            stopped = await self._database.fetch("replay_stop", parameters)
            await notify_replicas(self._database, [NotifyCommand.REPLAY.value])
            replay, is_stoppable = await self.show(replay_id), bool(stopped)
        if not is_stoppable:
            advice = "" if force or replay.ended_at else "; --force ends it immediately"
            raise RelayError(f"replay {replay_id} is already {replay.state}{advice}")
        return replay if force else replace(replay, finishing=await self._count_finishing(replay_id))

    async def show(self, replay_id: int) -> Replay:
        """Returns one replay. Raises RelayError if there is none with this id."""
        [rows] = await self._database.transact(("replays", {"id": replay_id, "limit": 1}))
        if not rows:
            raise RelayError(f"there is no replay {replay_id}")
        return _to_replay(rows[0])

    async def list(self) -> list[Replay]:
        """Returns the newest 100 replays, newest first."""
        [rows] = await self._database.transact(("replays", {"id": None, "limit": LIST_LIMIT}))
        return [_to_replay(row) for row in rows]

    async def _check_replayable(self, name: str) -> None:
        """Raises RelayError for a destination that cannot be replayed now."""
        registry = Destinations(self._database)
        await registry.reject_unknown(name, self._configured)
        if any(entry.retired for entry in await registry.registered() if entry.name == name):
            raise RelayError(f"{name} is retired: no replica sends to it")
        backfills = await list_backfills(self._database)
        if any(name in {backfill.source, backfill.destination} and not backfill.ended for backfill in backfills):
            raise RelayError(f"{name} cannot be replayed while a backfill copies its jobs")

    async def _count(
        self,
        plan: Plan,
        selection: Selection,
        since: datetime,
        until: datetime,
        on_progress: Callable[[int], None],
        *,
        totals: EntityTotals | None = None,
        max_batches: int | None = None,
    ) -> datetime | None:
        """Counts the matching jobs in batches, and stores the totals in `plan`. Adds the ordered jobs to `totals`.

        `on_progress` is called with the number of jobs examined so far. Returns the delivery time reached if the scan
        stops after `max_batches`, or None if it is complete.
        """
        scan: Parameters = {
            "replay_id": None,
            "destination": plan.destination,
            "topic": selection.topic,
            "entity_key": selection.entity_key,
            "until": until,
            "batch_size": _BATCH_SIZE,
            "max_age_s": self._max_ages_s.get(plan.destination),
        }
        after, scanned, remaining = since - _MICROSECOND, _BATCH_SIZE, selection.limit
        entities, selected = set[str](), totals and SelectedJobs(totals)
        examined = batches = ordered = 0
        while scanned >= _BATCH_SIZE and remaining != 0 and batches != max_batches:
            batches += 1
            subtotals = await preview_delivered(self._database, {**scan, "after": after, "left": remaining})
            scanned = sum(row.scanned for row in subtotals)
            for row in subtotals:
                after = max(after, row.scanned_up_to or after)
                remaining = None if remaining is None else remaining - row.jobs
                _add_subtotal(plan, row)
                entities.update(row.entity_keys or ())
                ordered += len(row.ids or ())
            if selected:
                await selected.add(subtotals)
            examined += scanned
            on_progress(examined)
        plan.entities = len(entities)
        if totals and selected:
            await selected.flush()
            plan.skipped, plan.later_jobs = totals.skipped, max(0, totals.jobs - ordered + totals.skipped)
            plan.jobs += plan.later_jobs - plan.skipped
        return after if scanned >= _BATCH_SIZE and remaining != 0 else None

    async def _count_finishing(self, replay_id: int) -> int:
        """Counts the unfinished jobs of the entities that the replay has begun."""
        finishing, page = 0, {"id": replay_id, "after": "", "limit": _STOP_BATCH_SIZE}
        while rows := await self._database.fetch("replay_unfinished", page):
            finishing += (await resends.plan_stop(self._database, [row.id for row in rows], dry_run=True)).finishing
            page["after"] = rows[-1].entity_key
        return finishing


def _add_subtotal(plan: Plan, row: Row) -> None:
    """Adds a row of `preview_delivered` to the plan."""
    plan.jobs += row.jobs
    plan.past_expiry += row.past_expiry
    plan.unsubscribed += row.unsubscribed
    if row.jobs:
        plan.first_at = min(row.first_at, plan.first_at or row.first_at)
        plan.last_at = max(row.last_at, plan.last_at or row.last_at)


def _exceeds(totals: EntityTotals, topic: str | None, until: datetime | None) -> bool:
    """Whether a job that would be sent does not match the topic pattern, or was delivered after `until`."""
    if until and totals.last_finished_at > until:
        return True
    return topic not in {None, "*"} and any(topic not in matching_patterns(each) for each in totals.topics)


def _to_replay(row: Row) -> Replay:
    """Converts a row of replays.sql to a `Replay`, deriving its state."""
    state: State = "sending" if row.collected else "collecting"
    if row.stopped_at is not None:
        state = "stopping" if row.ended_at is None else "stopped"
    elif row.ended_at is not None:
        state = "done"
    return row.into(Replay, limit=row.job_limit, state=state)
