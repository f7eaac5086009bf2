"""Resends delivered jobs for `relay replay`, in short transactions. Any replica can run any step of any replay."""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import accumulate
from typing import NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.database.wake import notify_replicas
from relay.engine.resend import store as resends
from relay.model.notification import NotifyCommand
from relay.replay.scan import scan_delivered

# The polling interval for new replays. Normally a NOTIFY, or else the next heartbeat, wakes the loop sooner.
_IDLE_S = 60.0
# The pause between steps of a replay, which leaves most of the database's capacity to deliveries.
_PAUSE_S = 0.05
# The number of finished jobs scanned per step while collecting the jobs to replay.
_SCAN_BATCH_SIZE = 5_000
# The maximum number of jobs made due per step. It is exceeded only to include all jobs of the last entity.
_DUE_BATCH_SIZE = 1_000
_CLOSE_BATCH_SIZE = 2_000
# How far into the future a step schedules the due times of replayed jobs.
_SCHEDULE_AHEAD_S = 1.0
# Backpressure: no more jobs are made due while this many are already due, which means that the receiver is slower than
# the replay's rate, or that the destination is paused.
_MAX_DUE_JOBS = 1_000

_LOWEST_ID = -(2**63)
_NO_PROGRESS = {
    "jobs": 0,
    "delivered": 0,
    "refused_jobs": 0,
    "dead": 0,
    "skipped": 0,
    "collected": False,
    "collected_up_to": None,
    "ahead_s": None,
}
# The NOTIFY payload that makes all replicas poll, and so find the next job's due time.
_POLL_NOW = [NotifyCommand.POLL.value]


class _Replay(NamedTuple):
    """A running replay that is locked for its next step; see replay_next.sql."""

    id: int
    destination: str
    topic: str | None
    entity_key: str | None
    until: datetime
    left: int | None
    rate_per_s: float
    exact: bool
    collected_up_to: datetime
    collected: bool
    stopping: bool
    stop_forced: bool
    ahead_s: float
    waiting: int


class _UnfinishedJob(NamedTuple):
    """An unfinished job of a stopped replay. `entity_key` is "" if the job has no entity key."""

    entity_key: str
    id: int


@dataclass(slots=True)
class _Step:
    """The result of one step, which is acted on after the commit.

    `busy` means that the next step should follow soon. `scheduled` means that jobs were scheduled, so the replicas must
    be notified. `unfinished` are the jobs of a stopped replay that must be restored or left to finish.
    """

    busy: bool = True
    scheduled: bool = False
    unfinished: Sequence[_UnfinishedJob] = ()


class Replayer:
    """The "replay" loop. A replay first collects the delivered jobs to resend, then makes them due at its rate."""

    def __init__(self, database: Database) -> None:
        self._database = database
        # For each replay, the cursor (due, entity key, job id) at which the next scan for finished jobs starts.
        self._close_cursors: dict[int, tuple[bool, str, int]] = {}
        # For each replay, the (entity key, position) of the first job in the latest batch; see replay_due.sql.
        self._due_starts: dict[int, tuple[str, int]] = {}

    async def step(self) -> float:
        """Runs one step of each replay; returns the seconds until the next call."""
        replay_id, pause_s = 0, _IDLE_S
        while result := await self._advance(replay_id):
            replay_id, next_s = result
            pause_s = min(pause_s, next_s)
        return pause_s

    async def _advance(self, after: int) -> tuple[int, float] | None:
        """Runs one step of the first replay with an id above `after`; returns its id and the seconds to pause."""
        replay: _Replay | None = None
        try:
            async with self._database.transaction(wait_for_locks=False) as transaction:
                rows = await transaction.fetch("replay_next", {"after": after, "cap": _MAX_DUE_JOBS})
                if not rows:
                    return None
                replay = rows[0].into(_Replay)
                step = await self._take_step(transaction, replay)
        except CONFLICT_ERRORS:
            if replay is None:
                raise
            # Another session has locked one of this replay's jobs. Move on, so that the other replays are not delayed.
            return replay.id, _SCHEDULE_AHEAD_S
        if step.scheduled:
            await notify_replicas(self._database, _POLL_NOW)
        await self._stop(replay, step.unfinished)
        return replay.id, _PAUSE_S if step.busy else _SCHEDULE_AHEAD_S

    async def _take_step(self, transaction: Transaction, replay: _Replay) -> _Step:
        if replay.collected or replay.stopping:
            progress, step = await self._close(transaction, replay)
            if not replay.stopping and replay.ahead_s < _SCHEDULE_AHEAD_S and replay.waiting < _MAX_DUE_JOBS:
                scheduled, step = await self._make_due(transaction, replay)
                progress |= scheduled
        else:
            progress, step = await self._collect(transaction, replay), _Step()
        await transaction.fetch("replay_progress", {**_NO_PROGRESS, **progress, "id": replay.id})
        return step

    async def _collect(self, transaction: Transaction, replay: _Replay) -> dict[str, object]:
        """Adds the next batch of delivered jobs to the replay; returns the parameters for replay_progress.sql."""
        parameters = {
            "replay_id": replay.id,
            "destination": replay.destination,
            "topic": replay.topic,
            "entity_key": replay.entity_key,
            "after": replay.collected_up_to,
            "until": replay.until,
            "left": replay.left,
            "batch_size": _SCAN_BATCH_SIZE,
            "max_age_s": None,
        }
        batch = await scan_delivered(transaction, parameters)
        collected = batch.scanned < _SCAN_BATCH_SIZE or batch.jobs == replay.left
        return {"jobs": batch.jobs, "collected_up_to": batch.scanned_up_to, "collected": collected}

    async def _close(self, transaction: Transaction, replay: _Replay) -> tuple[dict[str, object], _Step]:
        """Removes finished jobs from the replay. If the replay is stopping, also finds the jobs to stop."""
        due, entity_key, job_id = self._close_cursors.pop(replay.id, (not replay.stopping, "", _LOWEST_ID))
        parameters = {
            "id": replay.id,
            "stopping": replay.stopping,
            "force": replay.stop_forced,
            "after_due": due,
            "after_entity_key": entity_key,
            "after_id": job_id,
            "batch_size": _CLOSE_BATCH_SIZE,
        }
        [closed] = await transaction.fetch("replay_close", parameters)
        more = closed.found == _CLOSE_BATCH_SIZE
        if more:
            self._close_cursors[replay.id] = (closed.last_due, closed.last_entity_key, closed.last_id)
        unfinished = [_UnfinishedJob(*each) for each in zip(closed.entity_keys or (), closed.ids or (), strict=True)]
        step = _Step(busy=more or closed.has_waiting, unfinished=unfinished)
        return {"delivered": closed.delivered, "refused_jobs": closed.refused_jobs, "dead": closed.dead}, step

    async def _make_due(self, transaction: Transaction, replay: _Replay) -> tuple[dict[str, object], _Step]:
        """Requeues the jobs of the next entities."""
        batch_size = max(1, min(_DUE_BATCH_SIZE, round(replay.rate_per_s * _SCHEDULE_AHEAD_S)))
        entity_key, position = self._due_starts.pop(replay.id, ("", _LOWEST_ID))
        start = {"start_entity_key": entity_key, "start_position": position}
        rows = await transaction.fetch("replay_due", {"id": replay.id, "batch_size": batch_size, **start})
        if not rows:
            return {}, _Step(busy=False)
        # Unlike the end of the batch, its start remains a valid bound if the transaction rolls back.
        self._due_starts[replay.id] = (rows[0].entity_key, rows[0].position)
        plans = await resends.plan(transaction, [row.id for row in rows if row.is_unchanged], exact=replay.exact)
        # Later jobs count toward the batch, so the remaining entities may have to wait for the next step.
        count = bisect_left(list(accumulate(len(plan.ids) for plan in plans)), batch_size) + 1
        pacing = resends.Pacing(replay.id, replay.rate_per_s, max(0.0, replay.ahead_s))
        ids = await resends.start(transaction, plans[:count], exact=replay.exact, actor="", why=None, pacing=pacing)
        postponed = {plan.entity_key or plan.first_id for plan in plans[count:]}
        taken = [row for row in rows if (row.entity_key or row.id) not in postponed]
        keys = {"entity_keys": [row.entity_key for row in taken], "ids": [row.id for row in taken]}
        await transaction.fetch("replay_drop", {"id": replay.id, **keys})
        skipped = sum(plan.skipped + plan.unsubscribed for plan in plans[:count])
        progress: dict[str, object] = {"skipped": skipped, "ahead_s": pacing.delay_s + len(ids) / replay.rate_per_s}
        return progress, _Step(scheduled=bool(ids))

    async def _stop(self, replay: _Replay, unfinished: Sequence[_UnfinishedJob]) -> None:
        """Restores the jobs that need not finish to their state before the replay. Skips locked jobs."""

        async def restore(batch: Sequence[_UnfinishedJob], *, wait_for_locks: bool) -> Sequence[None]:
            await resends.stop(
                self._database,
                replay.destination,
                [(job.id, job.entity_key or None) for job in batch],
                force=replay.stop_forced,
                actor=f"replay {replay.id}",
                why=None,
                replay_id=replay.id,
                wait_for_locks=wait_for_locks,
            )
            return ()

        await apply_skipping_locked(unfinished, restore)
