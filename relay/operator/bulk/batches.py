"""The base class of bulk operations, which change the selected jobs in batches, one short transaction per batch.

Each subclass of `BulkOperation` plans the search for its jobs. A *pinned* selection is one whose time range has been
resolved to absolute times; see `BulkOperation.pin`.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple, TypedDict

from relay.database.bisect import BatchTransaction, apply_skipping_locked
from relay.database.connection.pool import Database
from relay.database.statements import Parameters, as_jsonb
from relay.database.wake import notify_replicas
from relay.engine.lanes import locking as lanes
from relay.errors import StoppedError
from relay.operator.bulk.counting import (
    EligibilityRule,
    JobGroup,
    Limit,
    allowed_ids,
    group_jobs,
    load_groups,
    predict_report,
)
from relay.operator.bulk.delivery_order import batches_in_delivery_order
from relay.operator.bulk.id_set import IdSet
from relay.operator.bulk.report import Report, Verb, add_summary_reasons
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.plan import Scan
from relay.operator.jobs.selection import Selection, pin_range
from relay.operator.jobs.sequence import describe_missing_jobs
from relay.operator.progress import ProgressCallback, estimate_job_count, no_progress

_MAX_BATCH_SIZE = 100
# Rows scanned per search statement. A full table scan uses a larger size, because few of its rows match.
SCAN_SIZE = 1_000
FULL_SCAN_SIZE = 10_000


class BulkOptions(TypedDict, total=False):
    """Options of a bulk operation: the audit log reason, a limit in jobs per second, and whether to only count."""

    why: str | None
    rate_per_s: float | None
    dry_run: bool


class ChangedJob(NamedTuple):
    """A job that a bulk statement changed. If `marked` is true, the job will be sent with `Relay-Redrive: true`."""

    id: int
    destination: str | None
    entity_key: str | None
    marked: bool


class BulkOperation:
    """Changes many jobs in short transactions, and records each change in the audit log under `actor`.

    `report` counts the changes made so far, and remains valid if a later batch fails. Setting `stop` raises
    StoppedError once the current transaction has finished. `max_ages_s` maps destination names to their `max_age_s`
    setting, if set. `progress` is called as the search and the changes advance.
    """

    def __init__(self, database: Database, *, actor: str, max_ages_s: Mapping[str, float] | None = None) -> None:
        self._database = database
        self._actor = actor
        self._max_ages_s = as_jsonb(dict(max_ages_s or {}))
        # Dry-run counts by selection. The real run reuses them as its progress total instead of counting again.
        self._counts: dict[Selection, list[JobGroup]] = {}
        self._counted_ids: IdSet | None = None
        self.report: Report | None = None
        self.stop = asyncio.Event()
        self.progress: ProgressCallback = no_progress

    async def pin(self, selection: Selection) -> Selection:
        """Resolves the selection's time range to absolute times no later than now, which excludes newer jobs."""
        return await pin_range(self._database, selection)

    async def check(self, verb: Verb, selection: Selection, ids: list[int], **options: bool) -> dict[int, bool]:
        """Maps each of the jobs, in order, to whether the operation with these options would change it.

        Omits the jobs that the operation would not select at all, except running jobs, which it reports as rejected.
        """
        jobs = await load_groups(self._database, await self._drop_unaffected(ids), self._max_ages_s)
        allowed = allowed_ids(verb, await self._rule(**options), jobs.values())
        return {
            job_id: job.id in allowed
            for job_id, job in jobs.items()
            if job.status == "running" or self._is_eligible(selection, job)
        }

    def restrict_to_next_count(self) -> None:
        """Restricts later changes to the jobs that the next dry run counts. Other jobs are reported as `left`.

        An absolute time range is not enough: an old job can start to match, for example by failing for the first time.
        """
        self._counted_ids = IdSet()

    async def has_jobs(self, destination: str) -> bool:
        """Whether the destination, registered or not, has any job that this operation would select."""
        async for jobs in self._pages(await self.pin(Selection(destination=destination, limit=1)), by_id=True):
            if jobs:
                return True
        return False

    async def _pages(
        self, pinned: Selection, limit: Limit | None = None, *, by_id: bool = False
    ) -> AsyncIterator[list[JobSummary]]:
        """Yields the selected jobs in pages. The jobs of each lane are in delivery order, unless `by_id` is true."""
        if pinned.ids:
            yield (await self._load_summaries(pinned.ids))[: pinned.limit]
            return
        scans, limit = await self._plan(pinned), limit or Limit(pinned.limit)
        if self._needs_full_scan(pinned):
            total, scan_size = await estimate_job_count(self._database), FULL_SCAN_SIZE
            search = Search(self._database, scans, Budget(scan_size), self.progress, total)
        else:
            scan_size = SCAN_SIZE
            search = Search(self._database, scans, Budget(scan_size))
        async for ids in search.batches() if by_id else batches_in_delivery_order(self._database, search, scan_size):
            jobs = await self._load_eligible(pinned, await self._drop_unaffected(ids))
            yield jobs[: limit.take(jobs)]
            if limit.is_reached:
                return
            if search.can_continue:
                self._raise_if_stopped()

    async def _plan(self, pinned: Selection) -> list[Scan]:
        """Returns the scans that find the selected jobs, and that return each lane's jobs in id order."""
        raise NotImplementedError

    async def _rule(self, **options: bool) -> EligibilityRule:
        """Returns the rule that rejects the selected jobs that the operation must not change."""
        raise NotImplementedError

    async def _drop_unaffected(self, ids: list[int]) -> list[int]:
        """Removes the jobs that still match the search although the operation has nothing left to do to them."""
        return ids

    def _is_eligible(self, _pinned: Selection, _job: JobSummary, /) -> bool:
        """Whether the operation still applies to a job that the search found, which may have changed since."""
        return True

    def _needs_full_scan(self, pinned: Selection) -> bool:
        """Whether no index covers the selection, so that the search takes longer than the changes themselves."""
        return not pinned.ids and pinned.discard_reason is not None and pinned.tenant is None

    async def _count_groups(self, pinned: Selection, limit: Limit, record: IdSet | None = None) -> list[JobGroup]:
        """Counts the selected jobs by group, using the real run's search plan. Adds their ids to `record`, if given."""
        total = await estimate_job_count(self._database) if self._needs_full_scan(pinned) else None
        groups, budget = list[JobGroup](), Budget()
        search = Search(self._database, await self._plan(pinned), budget, self.progress, total)
        # The order matters only if a limit selects some of the jobs.
        in_order = batches_in_delivery_order(self._database, search, budget.batch_size)
        async for ids in search.batches() if pinned.limit is None else in_order:
            found = await load_groups(self._database, await self._drop_unaffected(ids), self._max_ages_s)
            jobs = {job_id: job for job_id, job in found.items() if self._is_eligible(pinned, job)}
            selected = list(jobs)[: limit.take(list(jobs.values()))]
            groups += group_jobs(jobs[job_id] for job_id in selected)
            if record is not None:
                record.update(selected)
            if limit.is_reached:
                break
            if search.can_continue:
                self._raise_if_stopped()
        return groups

    async def _progress_total(self, pinned: Selection, report: Report) -> int | None:
        """Returns the expected number of jobs for the progress display, or None if unknown or not worth counting."""
        if pinned.ids or pinned.limit or self.progress is no_progress or self._needs_full_scan(pinned):
            return len(pinned.ids) or pinned.limit
        groups = self._counts.pop(pinned, None) or await self._count_groups(pinned, Limit(None))
        return report.matched + sum(group.jobs for group in groups) if groups else None

    async def _load_eligible(self, pinned: Selection, ids: list[int]) -> list[JobSummary]:
        """Loads the jobs that a search found, and returns the eligible ones in the same order."""
        jobs = {job.id: job for job in await self._load_summaries(ids)}
        return [jobs[job_id] for job_id in ids if job_id in jobs and self._is_eligible(pinned, jobs[job_id])]

    async def _load_summaries(self, ids: Sequence[int]) -> list[JobSummary]:
        """Returns the jobs with these ids, sorted by destination and position."""
        parameters = {"ids": list(ids), "max_ages_s": self._max_ages_s}
        [rows] = await self._database.transact(("job_summaries", parameters)) if ids else [[]]
        return [row.into(JobSummary) for row in rows]

    async def _apply(
        self,
        selection: Selection,
        report: Report,
        rule: EligibilityRule,
        change_batch: BatchTransaction[JobSummary, ChangedJob],
        options: BulkOptions,
    ) -> Report:
        """Changes the selected jobs in batches, counts them in `report`, and returns the report.

        `rule` filters out the ineligible jobs. `change_batch` changes one batch in one transaction.
        """
        selection.reject_all_endpoints()
        self.report, rate_per_s = report, options.get("rate_per_s")
        # With a rate limit, aim for 10 batches per second, but never exceed the maximum batch size.
        batch_size = _MAX_BATCH_SIZE if rate_per_s is None else max(1, min(_MAX_BATCH_SIZE, round(rate_per_s / 10)))
        next_batch_s = time.monotonic()
        is_redrive = report.verb == "redrive"
        pinned = await self.pin(selection)
        limit = Limit(pinned.limit, partial(allowed_ids, report.verb, rule))
        if report.dry_run and not pinned.ids:
            self._counts[pinned] = await self._count_groups(pinned, limit, self._counted_ids)
            return predict_report(report, self._counts[pinned], rule)
        total = await self._progress_total(pinned, report)
        # During a full table scan, `_pages` reports the progress instead.
        report_progress = no_progress if self._needs_full_scan(pinned) else self.progress
        label = "jobs counted" if report.dry_run else f"jobs {report.past_tense}"
        async for jobs in self._pages(pinned, limit):
            report_progress(label, report.changed + report.refused + report.left, total)
            report.matched += len(jobs)
            await _reject_missing(self._database, report, selection.ids, jobs)
            eligible = rule(report, jobs if pinned.ids else self._skip_uncounted(report, jobs))
            for batch in (eligible[start : start + batch_size] for start in range(0, len(eligible), batch_size)):
                if report.dry_run:
                    changed = [ChangedJob(job.id, job.destination, None, is_redrive and job.marked) for job in batch]
                else:
                    await self._sleep_until(next_batch_s)
                    next_batch_s = time.monotonic() + len(batch) / rate_per_s if rate_per_s is not None else 0.0
                    changed = await apply_skipping_locked(batch, change_batch)
                report.changed += len(changed)
                report.left += len(batch) - len(changed)
                report_progress(label, report.changed + report.refused + report.left, total)
                expired = {job.id for job in batch if is_redrive and job.past_expiry}
                for job in changed:
                    report.past_expiry += job.id in expired
                    report.marked += job.marked
                    if job.destination is not None:
                        report.destinations[job.destination] = report.destinations.get(job.destination, 0) + 1
        add_summary_reasons(report)
        return report

    def _skip_uncounted(self, report: Report, jobs: list[JobSummary]) -> list[JobSummary]:
        if self._counted_ids is None:
            return jobs
        counted = [job for job in jobs if job.id in self._counted_ids]
        report.left += len(jobs) - len(counted)
        return counted

    async def _sleep_until(self, until_s: float) -> None:
        """Sleeps until `until_s` on the monotonic clock. Raises StoppedError once `stop` is set."""
        if (remaining_s := until_s - time.monotonic()) > 0:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.stop.wait(), remaining_s)
        self._raise_if_stopped()

    def _raise_if_stopped(self) -> None:
        if self.stop.is_set():
            raise StoppedError("interrupted; the remaining jobs are unchanged; run the same command again to continue")


async def discard_jobs(
    database: Database, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
) -> list[ChangedJob]:
    """Discards a batch of jobs, unblocks the next jobs of their entities, and returns the discarded jobs."""
    lane_keys = {(job.destination, job.entity_key) for job in batch if job.destination and job.entity_key}
    async with lanes.lock(database, lane_keys, wait_for_locks=wait_for_locks) as transaction:
        jobs = sorted(batch, key=lambda job: job.id)
        job_keys = {"ids": [job.id for job in jobs], "destinations": [job.destination for job in jobs]}
        rows = await transaction.fetch("discard", {**job_keys, **parameters})
    return [row.into(ChangedJob, marked=False) for row in rows]


async def make_due(
    database: Database, statement: str, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
) -> list[ChangedJob]:
    """Makes jobs due by running `statement`, notifies the replicas, and returns the changed jobs.

    The statement locks only the job rows, not their lanes.
    """
    async with database.transaction(wait_for_locks=wait_for_locks) as transaction:
        rows = await transaction.fetch(statement, {"ids": [job.id for job in batch], **parameters})
    await notify_replicas(database, (row.destination for row in rows))
    return [row.into(ChangedJob) for row in rows]


async def _reject_missing(database: Database, report: Report, ids: Sequence[int], jobs: Sequence[JobSummary]) -> None:
    missing = sorted(set(ids) - {job.id for job in jobs})
    report.refused += len(missing)
    report.reasons += await describe_missing_jobs(database, missing)
