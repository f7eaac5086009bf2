"""A merge: the backfill of a destination that is registered already, and so has jobs of its own.

The destination gets a copy of each job of the source whose event it lacks. Its own jobs have lower ids than any copy
can get, so those that belong behind a copy are moved. Copied and moved jobs get reserved ids in the order of their
old ids. The phases are:

- `check`: Pause the destination. Wait until every open transaction has ended, so that all later jobs are routed to it,
  and until none of its jobs runs. Note its jobs. Count the late copies: those of which a later job of the entity was
  sent. They would break the order, so the merge is undone unless the operator accepts them.
- `copy`: Reserve ids, and wait until every job with a lower id is committed or rolled back. Note the destination's
  newer jobs, and copy what it lacks. Late copies are marked as a redrive.
- `move`: Move the destination's jobs, delivered ones too, so that a replay has the right order. End the pause.
- `undo`: Delete the copies and end the pause. This is possible until `move` begins.

Each step can be repeated, so a second run continues after a crash.
"""

from datetime import datetime, timedelta

from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.model.delivery import MAX_ID
from relay.operator.replay.backfill_steps import BackfillSteps
from relay.replay.backfills import Backfill
from relay.text.counts import pluralize
from relay.text.times import format_time

# How many jobs one step scans, and how many one step of an abort removes.
_BATCH_SIZE = 2_000
_UNDO_BATCH_SIZE = 20_000


class BackfillMerge:
    """Merges the jobs of `source` with those of `destination`. The audit log names `actor`."""

    def __init__(self, database: Database, steps: BackfillSteps, *, destination: str, source: str, actor: str) -> None:
        self._database = database
        self._steps = steps
        self._name = destination
        self._source = source
        self._parameters = {"destination": destination, "source": source, "actor": actor, "batch_size": _BATCH_SIZE}

    async def check_history(self, since: datetime | None, now: datetime, retention_s: float | None) -> None:
        """Raises RelayError if the destination's jobs cannot tell which events it got since `since`.

        Retention keeps its delivered jobs for `kept_s`.
        """
        name = self._name
        [[(routed_since, source_is_newer)]] = await self._database.transact(("merge_history", self._parameters))
        if source_is_newer:
            raise RelayError(
                f"{self._source} was backfilled after {name} was registered, so their jobs cannot be compared; "
                f"backfill {name} from the same source as {self._source}"
            )
        if retention_s is not None and max(since or routed_since, routed_since) <= now - timedelta(seconds=retention_s):
            # Somewhat less, since retention goes on until the backfill has begun.
            age_s = int(0.99 * retention_s)
            age = f"{age_s // 3_600}h" if age_s >= 3_600 else f"{age_s}s"
            raise RelayError(
                f"{name} has been registered since {format_time(routed_since)}, and retention may have deleted jobs that "
                f"it already received, so a backfill could send duplicates; pass --since {age}, or backfill it under "
                "a new name"
            )

    async def run(self, state: Backfill, *, force: bool) -> None:
        """Continues a merge that has begun, up to its end. Without `force`, raises RelayError for late copies."""
        noted = 0
        if state.phase == "check":
            noted = await self._last_id()
            await self._steps.wait_for_transactions()
            await self._steps.wait_for_running_jobs(self._name)
            await self._note(0, noted)
            if not force:
                await self._refuse_late(noted)
            await self._database.transact(("merge_reserve", self._parameters))
        if state.phase in {"check", "copy"}:
            await self._steps.wait_for_transactions()
            # Also above the reserved ids: the jobs of one event can have ids on both sides of them.
            await self._note(noted, await self._last_id())
            await self._copy()
        await self._move()

    async def abort(self, *, why: str | None, copied: int | None = None) -> int:
        """Deletes the copies, and returns their number. The destination keeps its own jobs and its registration."""
        [aborted] = await self._database.transact(("merge_abort", {**self._parameters, "why": why}))
        if not aborted:
            raise RelayError(
                f"all jobs have been copied to {self._name}, so the backfill can no longer be aborted; run "
                f"`relay backfill {self._name} --from {self._source}` to finish it"
            )
        removed, more = 0, True
        while more:
            self._steps.check_stop()
            undo = {**self._parameters, "batch_size": _UNDO_BATCH_SIZE}
            [[(copies, notes)]] = await self._database.transact(("merge_undo", undo))
            removed, more = removed + copies, bool(copies or notes)
            self._steps.report_removed(removed, copied)
        await self._steps.end(self._name, "merge_delete")
        return removed

    async def _last_id(self) -> int:
        [[(last_id,)]] = await self._database.transact(("last_id", {}))
        return int(last_id)

    async def _note(self, after: int | None, up_to: int) -> None:
        [[history]] = await self._database.transact(("merge_history", self._parameters))
        scan = {**self._parameters, "up_to": up_to, "routed_since": history.since}
        advance = await self._steps.start_scan(f"to find the existing jobs of {self._name}")
        while after is not None:
            self._steps.check_stop()
            [[(after,)]] = await self._database.transact(("merge_record_jobs", {**scan, "after": after}))
            advance(_BATCH_SIZE)

    async def _refuse_late(self, up_to: int) -> None:
        """Undoes the merge and raises RelayError if any copy would be late."""
        after: int | None = 0
        jobs, entities = 0, set[str]()
        advance = await self._steps.start_scan("to check ordering")
        while after is not None:
            self._steps.check_stop()
            scan = {**self._parameters, "after": after, "up_to": up_to}
            [[missing]] = await self._database.transact(("merge_missing", scan))
            after = max(missing.scanned_ids, default=None)
            advance(len(missing.scanned_ids))
            jobs += len(missing.late_ids)
            entities.update(missing.late_entities)
        if jobs:
            await self.abort(why="past jobs would be out of order")
            raise RelayError(
                f"{pluralize(jobs, 'past job')} of {pluralize(len(entities), 'entity', 'entities')}, such as "
                f"{min(entities)!r}, would be out of order: {self._name} was already sent later jobs of the same "
                "entity. Nothing was copied. --force copies all past jobs, and sends these with Relay-Redrive: true."
            )

    async def _copy(self) -> None:
        advance = await self._steps.start_scan("for copying")
        while True:
            self._steps.check_stop()
            async with self._database.transaction() as transaction:
                if not (locked := await transaction.fetch("merge_lock", {**self._parameters, "phase": "copy"})):
                    return
                [(after, up_to)] = locked
                scan = {**self._parameters, "after": after, "up_to": up_to}
                [missing] = await transaction.fetch("merge_missing", scan)
                found = {"scanned_ids": missing.scanned_ids, "ids": missing.ids, "late_ids": missing.late_ids}
                await transaction.fetch("merge_copy", {**self._parameters, **found})
                progress = {"up_to": max(missing.scanned_ids, default=None), "lacking": missing.lacking}
                await transaction.fetch("merge_copied", {**self._parameters, **progress})
            advance(len(missing.scanned_ids))

    async def _move(self) -> None:
        before: int | None = MAX_ID
        advance = await self._steps.start_scan("for reordering")
        while before is not None:
            self._steps.check_stop()
            async with self._database.transaction() as transaction:
                if not await transaction.fetch("merge_lock", {**self._parameters, "phase": "move"}):
                    return
                [(before, _)] = await transaction.fetch("merge_move", {**self._parameters, "before": before})
            advance(_BATCH_SIZE)
        await self._steps.end(self._name)
