"""Erases the content of jobs, for example to remove all data about one person."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Unpack

from relay.database import orphaned_responses
from relay.database.statements import Parameters
from relay.engine.lanes import locking as lanes
from relay.operator.bulk.batches import BulkOperation, BulkOptions, ChangedJob
from relay.operator.bulk.counting import EligibilityRule
from relay.operator.bulk.erase_rules import filter_erasable, locked_responses_reason
from relay.operator.bulk.report import Report
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import Scan, plan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.timers import DeletedTimers, Timers, TimerSelection
from relay.text.counts import pluralize

_RETAINED_DATA_NOTICE = (
    "ids, idempotency keys, topics, timestamps and trace ids are kept; erasure does not affect receivers, logs, "
    "backups, or the reasons and filters recorded for earlier operations and replays"
)


class Erasure(BulkOperation):
    """Erases the body, headers, entity key and stored responses of jobs selected by id, entity or idempotency key."""

    #: Whether the latest erasure reached its limit, and may therefore be incomplete.
    stopped_at_limit = False

    async def erase(self, selection: Selection, *, discard: bool = False, **options: Unpack[BulkOptions]) -> Report:
        """Erases the selected jobs in id order. Undelivered jobs are refused, or discarded too if `discard` is true.

        Timers with the selected entity key or idempotency key count as undelivered, so `discard` deletes them.
        """
        change_batch = partial(self._erase, {"discard": discard, "actor": self._actor, "why": options.get("why")})
        report = Report("erase", options.get("dry_run", False))
        timers = DeletedTimers(dry_run=report.dry_run or not discard)
        if selection.entity_key is not None or selection.idempotency_key is not None:
            # Delete the timers before fixing the time range, so that a timer that fires meanwhile is found as a job.
            await self._delete_timers(selection, timers, options.get("why"))
            selection = replace(selection, until=None)
        report.timers = timers.changed if discard else 0
        await self._apply(selection, report, await self._rule(discard=discard), change_batch, options)
        self.stopped_at_limit = not selection.ids and report.allowed == selection.limit
        if self.stopped_at_limit:
            report.reasons.append("stopped at --limit, so more jobs may match; run the command again")
        _add_timers(report, timers, discard=discard)
        if report.changed:
            report.reasons.append(_RETAINED_DATA_NOTICE)
        if not report.dry_run:
            await self.clear_orphaned_responses(selection)
        return report

    async def clear_orphaned_responses(self, selection: Selection) -> None:
        """Clears the stored error responses of deleted jobs that may have matched, and reports any that are locked.

        Must run after the search, so that it also covers jobs that were deleted before the search reached them.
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
        timer_selection = TimerSelection(entity_key=selection.entity_key, idempotency_key=selection.idempotency_key)
        timers = Timers(self._database, timer_selection, self.progress)
        await timers.delete(deleted, "erase", actor=self._actor, why=why, stop=self.stop)

    async def _erase(
        self, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
    ) -> list[ChangedJob]:
        lane_keys = {(job.destination, job.entity_key) for job in batch if job.destination and job.entity_key}
        jobs = {"ids": [job.id for job in batch], "destinations": [job.destination for job in batch]}
        async with lanes.lock(self._database, lane_keys, wait_for_locks=wait_for_locks) as transaction:
            erased = [row.into(ChangedJob) for row in await transaction.fetch("erase", {**jobs, **parameters})]
            await transaction.fetch("erase_attempts", {"ids": [job.id for job in erased]})
        return erased

    async def _rule(self, **options: bool) -> EligibilityRule:
        return partial(filter_erasable, discard=options.get("discard", False))

    async def _drop_unaffected(self, ids: list[int]) -> list[int]:
        rows = await self._database.fetch("erased_among", {"ids": ids}) if ids else []
        erased = {row.id for row in rows if row.is_erased}
        return [job_id for job_id in ids if job_id not in erased]

    def _needs_full_scan(self, pinned: Selection) -> bool:
        return not pinned.ids

    async def _plan(self, pinned: Selection) -> list[Scan]:
        # This can be a full table scan. Idempotency keys are never indexed, and the entity keys of finished jobs are
        # indexed only by job_entity, which may not have been built.
        query = JobQuery(pinned, sort="oldest")
        return plan(query, await load_facts(self._database, query))


def _add_timers(report: Report, timers: DeletedTimers, *, discard: bool) -> None:
    report.matched += timers.matched
    report.left += timers.left
    report.reasons += timers.reasons
    if timers.matched and not discard:
        report.refused += timers.matched
        report.reasons.append(f"{pluralize(timers.matched, 'timer')} not fired: pass --discard to delete timers too")
