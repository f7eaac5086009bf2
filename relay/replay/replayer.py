"""Sends delivered jobs again for `relay replay`, in short steps. Any replica may take any step of any replay."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database, Transaction
from relay.database.wake import notify_replicas
from relay.engine.lanes import locking as lanes
from relay.model.notification import NotifyCommand
from relay.replay.scan import scan_delivered

# How often a replica looks for new replays. A NOTIFY reports one at once, and without NOTIFY the next heartbeat does.
_IDLE_S = 60.0
# The pause between two steps of a replay, so that it leaves most of the database's time to deliveries.
_PAUSE_S = 0.05
# How many finished jobs one step reads to find those to send.
_SCAN_BATCH_SIZE = 5_000
# How many jobs one step makes due, apart from the others of the last entity.
_DUE_BATCH_SIZE = 1_000
_CLOSE_BATCH_SIZE = 2_000
# How far ahead jobs are scheduled.
_AHEAD_S = 1.0
# No more jobs are made due while this many are due: the receiver is slower than the replay's rate, or the destination
# is paused.
_MOST_WAITING = 1_000
# The first job of an entity is held back until every transaction that cannot see it has ended, but at most this long;
# see replay_due.sql.
_HOLD_S = 60.0


_START = ("", -(2**63))
_NO_PROGRESS = {"jobs": 0, "delivered": 0, "dead": 0, "collected": False, "collected_up_to": None, "due_up_to": None}
# The NOTIFY that makes all replicas poll, so that they learn when the next job becomes due.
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
    refused: list[str]
    collected_up_to: datetime
    collected: bool
    stopping: bool
    ahead_s: float
    waiting: int


class _Waiting(NamedTuple):
    """A job of a stopped replay that was not sent; `entity_key` is empty without one."""

    entity_key: str
    id: int


@dataclass(slots=True)
class _Step:
    """The result of one step, to act on after its commit.

    `held_ids` are the first jobs of their entities, `waiting` the jobs to restore. If `busy`, the next step comes soon.
    It has `scheduled` jobs if the replicas must learn when these become due.
    """

    busy: bool = True
    scheduled: bool = False
    held_ids: Sequence[int] = ()
    waiting: Sequence[_Waiting] = ()


@dataclass(slots=True)
class _Held:
    """The first jobs of some entities, and the transactions that may not see them; None before these were listed."""

    ids: set[int]
    older: set[str] | None = None


class Replayer:
    """The loop "replay". A replay first collects its delivered jobs, and then makes them due at its rate."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._held: list[_Held] = []
        # Where the next search for ended jobs of each replay starts.
        self._closed_up_to: dict[int, tuple[str, int]] = {}

    async def step(self) -> float:
        """Takes one step of each replay; returns the seconds until the next."""
        replay_id, pause_s = 0, _IDLE_S
        while found := await self._advance(replay_id):
            replay_id, next_s = found
            pause_s = min(pause_s, next_s)
        await self._release()
        return min(pause_s, _PAUSE_S) if self._held else pause_s

    async def _advance(self, after: int) -> tuple[int, float] | None:
        """Takes one step of the next replay after an id; returns its id and the seconds until its next step."""
        replay: _Replay | None = None
        try:
            async with self._database.transaction(wait_for_locks=False) as transaction:
                rows = await transaction.fetch("replay_next", {"after": after, "cap": _MOST_WAITING})
                if not rows:
                    return None
                replay = rows[0].into(_Replay)
                step = await self._take_step(transaction, replay)
        except CONFLICT_ERRORS:
            if replay is None:
                raise
            # Another session keeps one of its jobs locked. That must not delay the other replays.
            return replay.id, _AHEAD_S
        if held_ids := set(step.held_ids).difference(*(held.ids for held in self._held)):
            self._held.append(_Held(held_ids))
        if step.scheduled:
            await notify_replicas(self._database, _POLL_NOW)
        await self._restore(replay, step.waiting)
        return replay.id, _PAUSE_S if step.busy else _AHEAD_S

    async def _take_step(self, transaction: Transaction, replay: _Replay) -> _Step:
        if replay.collected or replay.stopping:
            progress, step = await self._close(transaction, replay)
            if not replay.stopping and replay.ahead_s < _AHEAD_S and replay.waiting < _MOST_WAITING:
                progress["due_up_to"], next_ = await self._make_due(transaction, replay)
                step = _Step(busy=next_.busy, scheduled=next_.scheduled, held_ids=[*step.held_ids, *next_.held_ids])
        else:
            progress, step = await self._collect(transaction, replay), _Step()
        await transaction.fetch("replay_progress", {**_NO_PROGRESS, **progress, "id": replay.id})
        return step

    async def _collect(self, transaction: Transaction, replay: _Replay) -> dict[str, object]:
        """Adds the next delivered jobs to the replay; returns the progress."""
        parameters = {
            "replay_id": replay.id,
            "destination": replay.destination,
            "topic": replay.topic,
            "entity_key": replay.entity_key,
            "refused": replay.refused,
            "after": replay.collected_up_to,
            "until": replay.until,
            "left": replay.left,
            "batch_size": _SCAN_BATCH_SIZE,
            "max_age_s": None,
        }
        *added, summary = await scan_delivered(transaction, parameters)
        jobs = sum(row.jobs for row in added)
        collected = summary.scanned < _SCAN_BATCH_SIZE or jobs == replay.left
        return {"jobs": jobs, "collected_up_to": summary.last_at, "collected": collected}

    async def _close(self, transaction: Transaction, replay: _Replay) -> tuple[dict[str, object], _Step]:
        """Removes ended jobs from the replay, and finds those that a stopped one has to restore."""
        entity_key, job_id = self._closed_up_to.pop(replay.id, _START)
        parameters = {
            "id": replay.id,
            "stopping": replay.stopping,
            "after_due": not replay.stopping,
            "after_entity_key": entity_key,
            "after_id": job_id,
            "batch_size": _CLOSE_BATCH_SIZE,
        }
        [closed] = await transaction.fetch("replay_close", parameters)
        more = closed.found == _CLOSE_BATCH_SIZE
        if more and not replay.stopping:
            self._closed_up_to[replay.id] = (closed.last_entity_key, closed.last_id)
        waiting = [_Waiting(*each) for each in zip(closed.entity_keys or (), closed.ids or (), strict=True)]
        step = _Step(busy=more or bool(waiting), held_ids=closed.held_ids or (), waiting=waiting)
        return {"delivered": closed.delivered, "dead": closed.dead}, step

    async def _make_due(self, transaction: Transaction, replay: _Replay) -> tuple[datetime, _Step]:
        """Makes the next jobs due. Returns the time up to which jobs are scheduled."""
        parameters = {
            "id": replay.id,
            "rate_per_s": replay.rate_per_s,
            "ahead_s": max(0.0, replay.ahead_s),
            "hold_s": _HOLD_S,
            "batch_size": max(1, min(_DUE_BATCH_SIZE, round(replay.rate_per_s * _AHEAD_S))),
        }
        [(jobs, held_ids, due_up_to)] = await transaction.fetch("replay_due", parameters)
        return due_up_to, _Step(busy=jobs > 0, scheduled=jobs > 0, held_ids=held_ids)

    async def _release(self) -> None:
        """Makes the held jobs due that no open transaction can overlook any more."""
        if not self._held:
            return
        [found] = await self._database.transact(("writers", {}))
        writers = {name for (name,) in found}
        for held in self._held:
            held.older = writers if held.older is None else held.older & writers
        ready = [held for held in self._held if not held.older]
        # One long transaction holds back the jobs of many steps, and a statement for all of them would have no cap.
        for held in ready:
            await self._database.fetch("replay_release", {"ids": sorted(held.ids)})
            self._held.remove(held)
        if ready:
            await notify_replicas(self._database, _POLL_NOW)

    async def _restore(self, replay: _Replay, waiting: Sequence[_Waiting]) -> None:
        """Returns jobs to what they were before the replay, and advances their lanes. Leaves out locked ones."""

        async def restore(some: Sequence[_Waiting], *, wait_for_locks: bool) -> Sequence[None]:
            touched = {(replay.destination, each.entity_key) for each in some if each.entity_key}
            parameters = {
                "replay_id": replay.id,
                "entity_keys": [each.entity_key for each in some],
                "ids": [each.id for each in some],
            }
            async with lanes.lock(self._database, touched, wait_for_locks=wait_for_locks) as transaction:
                await transaction.fetch("replay_restore", parameters)
            return ()

        await apply_skipping_locked(waiting, restore)
