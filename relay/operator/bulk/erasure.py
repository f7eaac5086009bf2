"""Erases the content of jobs, for example of everything about one person."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Unpack

from relay.database import orphaned_responses
from relay.database.statements import Parameters
from relay.engine.lanes import locking as lanes
from relay.operator.bulk.batches import BulkOperation, BulkOptions, ChangedJob
from relay.operator.bulk.erase_rules import filter_erasable, locked_responses_reason
from relay.operator.bulk.report import Report
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import Scan, plan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.timers import DeletedTimers, Timers, TimerSelection
from relay.text.counts import pluralize

_REMAINS = (
    "ids, idempotency keys, topics, timestamps and trace ids are kept; erasure does not affect receivers, logs, "
    "backups, or the reasons and filters recorded for earlier operations and replays"
)


class Erasure(BulkOperation):
    """Erases body, headers, entity key and stored responses of jobs: by id, entity key or idempotency key."""

    #: Whether the latest erasure reached its limit, and may therefore be incomplete.
    stopped_at_limit = False

    async def erase(self, selection: Selection, *, discard: bool = False, **how: Unpack[BulkOptions]) -> Report:
        """Erases the selected jobs, by id. Refuses undelivered ones, or with `discard` discards them too.

        The timers of the entity or the key are undelivered too, and `discard` deletes them.
        """
        act = partial(self._erase, {"discard": discard, "actor": self._actor, "why": how.get("why")})
        report = Report("erase", how.get("dry_run", False))
        timers = DeletedTimers(dry_run=report.dry_run or not discard)
        if selection.entity_key is not None or selection.idempotency_key is not None:
            # The timers come first and the time is pinned after them, so one that fires meanwhile is found as a job.
            await self._delete_timers(selection, timers, how.get("why"))
            selection = replace(selection, until=None)
        report.timers = timers.changed if discard else 0
        await self._apply(selection, report, partial(filter_erasable, discard=discard), act, how)
        self.stopped_at_limit = not selection.ids and report.matched == selection.limit
        if self.stopped_at_limit:
            report.reasons.append("stopped at --limit, so more jobs may match; run the command again")
        _add_timers(report, timers, discard=discard)
        if report.changed:
            report.reasons.append(_REMAINS)
        if not report.dry_run:
            await self.clear_orphaned_responses(selection)
        return report

    async def clear_orphaned_responses(self, selection: Selection) -> None:
        """Clears the responses of deleted jobs that may have matched, and adds the locked ones to the latest report.

        It must run after the search, so that it also covers jobs that were deleted before the search reached them.
        """
        if selection.ids:
            locked = await orphaned_responses.clear_jobs(self._database, selection.ids)
        else:
            cleanup = await orphaned_responses.clear_all(self._database, between_batches=self._raise_if_stopped)
            locked = cleanup.locked_jobs
        if locked and self.report is not None:
            self.report.left += locked
            self.report.reasons.append(locked_responses_reason(locked))

    async def _delete_timers(self, selection: Selection, deleted: DeletedTimers, why: str | None) -> None:
        chosen = TimerSelection(entity_key=selection.entity_key, idempotency_key=selection.idempotency_key)
        timers = Timers(self._database, chosen, self.progress)
        await timers.delete(deleted, "erase", actor=self._actor, why=why, stop=self.stop)

    async def _erase(
        self, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
    ) -> list[ChangedJob]:
        touched = {(each.destination, each.entity_key) for each in batch if each.destination and each.entity_key}
        jobs = {"ids": [each.id for each in batch], "destinations": [each.destination for each in batch]}
        async with lanes.lock(self._database, touched, wait_for_locks=wait_for_locks) as transaction:
            erased = [row.into(ChangedJob) for row in await transaction.fetch("erase", {**jobs, **parameters})]
            await transaction.fetch("erase_attempts", {"ids": [each.id for each in erased]})
        return erased

    def _needs_full_scan(self, pinned: Selection) -> bool:
        return not pinned.ids

    async def _plan(self, pinned: Selection) -> list[Scan]:
        # Without the optional index job_entity, no index has the keys of finished jobs, so this reads the whole table.
        query = JobQuery(pinned, sort="oldest")
        return plan(query, await load_facts(self._database, query))


def _add_timers(report: Report, timers: DeletedTimers, *, discard: bool) -> None:
    report.matched += timers.matched
    report.left += timers.left
    report.reasons += timers.reasons
    if timers.matched and not discard:
        report.refused += timers.matched
        report.reasons.append(f"{pluralize(timers.matched, 'timer')} not fired: pass --discard to delete timers too")
