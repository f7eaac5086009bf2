"""Operator commands and dead letter maintenance, as moves in an interleaving test."""

import random
from collections.abc import Awaitable, Callable

from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.engine.lanes.repair import skip_dead_holders
from relay.errors import RelayError
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs
from tests.stress.interleavings.replica import HistoryLog
from tests.support.retention import prune_dead

# A job that a rule has discarded can be redriven too.
_DEAD = b"SELECT id FROM outbox.job WHERE destination = %s AND (status = 'dead' OR discard_reason <> '') ORDER BY id"
_IDS = b"SELECT id FROM outbox.job WHERE destination = %s ORDER BY id"

Work = Callable[[], Awaitable[None]]
# A description, the function to run, and the names of its SQL statements that can be paused.
Action = tuple[str, Work, tuple[str, ...]]


class Operator:
    """Cancels, redrives, discards and deletes random jobs of one destination, and unblocks its lanes."""

    def __init__(
        self,
        destination: str,
        database: Database,
        control: AsyncConnection,
        record: HistoryLog,
        rng: random.Random,
    ) -> None:
        self._destination = destination
        self._jobs = Jobs(database, actor="history")
        self._letters = DeadLetters(database, actor="history")
        self._database = database
        self._control = control
        self._record = record
        self._rng = rng

    async def action(self) -> Action | None:
        """Returns a random action, or None if the chosen action needs a dead letter and there is none."""
        dead = [row[0] for row in await (await self._control.execute(_DEAD, (self._destination,))).fetchall()]
        [kind] = self._rng.choices(["cancel", "redrive", "discard", "retain", "unblock"], [2, 2, 4, 2, 2])
        if kind == "cancel":
            ids = await (await self._control.execute(_IDS, (self._destination,))).fetchall()
            return self._cancel(self._rng.choice(ids)[0])
        if not dead:
            return None
        match kind:
            case "redrive":
                return self._redrive(dead, force=self._rng.random() < 0.3)
            case "discard":
                return self._discard(self._rng.sample(dead, self._rng.randint(1, len(dead))))
            case "retain":
                return self._retain()
            case _:
                return self._unblock()

    def ends(self, job_id: int, *, dead: bool) -> Action:
        """Returns a random action that stops this job from blocking its lane."""
        if not dead:
            return self._cancel(job_id)
        return self._rng.choice([self._discard([job_id]), self._retain(), self._unblock(), self._cancel(job_id)])

    def _cancel(self, job_id: int) -> Action:
        async def work() -> None:
            try:
                await self._jobs.cancel(job_id, None)
            except RelayError as refusal:
                self._record.moves.append(str(refusal))
            else:
                self._record.tally["cancelled"] += 1

        return f"cancels {job_id}", work, ("lock_lanes", "discard", "settle_lanes")

    def _redrive(self, ids: list[int], *, force: bool) -> Action:
        async def work() -> None:
            report = await self._letters.redrive(Selection(ids=tuple(ids)), force=force)
            self._record.tally["redriven"] += report.changed

        return f"redrives {ids}, force {force}", work, ("redrive",)

    def _discard(self, ids: list[int]) -> Action:
        async def work() -> None:
            try:
                report = await self._letters.discard(Selection(ids=tuple(ids)))
            except RelayError as refusal:
                self._record.moves.append(str(refusal))
            else:
                self._record.tally["discarded"] += report.changed

        return f"discards {ids}", work, ("lock_lanes", "discard", "settle_lanes")

    def _retain(self) -> Action:
        async def work() -> None:
            deleted = await prune_dead(self._database, 0.0, limit=100)
            self._record.tally["dead deleted"] += deleted.total()

        return "deletes dead jobs", work, ("lock_lanes", "prune_dead", "settle_lanes")

    def _unblock(self) -> Action:
        async def work() -> None:
            try:
                self._record.tally["unblocked"] += await skip_dead_holders(
                    self._database, [self._destination], limit=10
                )
            except RelayError as refusal:
                self._record.moves.append(str(refusal))

        return "unblocks the lanes behind dead jobs", work, ("lock_lanes", "skip_dead_holders", "settle_lanes")
