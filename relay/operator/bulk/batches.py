"""Changes the selected jobs in small transactions.

Each subclass of `BulkOperation` plans a search for its jobs. A *pinned* selection has a fixed time range; see `BulkOperation.pin`.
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
from relay.operator.bulk.counting import EligibilityRule, JobGroup, count_batch, predict_report
from relay.operator.bulk.id_set import IdSet
from relay.operator.bulk.report import Report, add_summary_reasons
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.plan import Scan
from relay.operator.jobs.selection import Selection, pin_range
from relay.operator.progress import ProgressCallback, estimate_job_count, no_progress

_BATCH = 100
# The number of rows that one statement scans for a change. Matches are rare when it has to scan the whole table.
SCAN_SIZE = 1_000
FULL_SCAN_SIZE = 10_000


class BulkOptions(TypedDict, total=False):
    """How jobs are changed: for which reason, and at most how many a second. A dry run only counts them."""

    why: str | None
    rate_per_s: float | None
    dry_run: bool


class ChangedJob(NamedTuple):
    """A job that a statement changed; `marked` jobs are sent with `Relay-Redrive: true`."""

    id: int
    destination: str | None
    entity_key: str | None
    marked: bool


class BulkOperation:
    """Changes many jobs in small transactions. The audit log names `actor` for each change.

    `report` counts the changes so far, even if a later one fails. After `stop` is set, the current transaction ends and
    StoppedError is raised. `max_ages_s` has the `max_age_s` of the destinations that have one. `progress` is
    told how far a change or its search has come.
    """

    def __init__(self, database: Database, *, actor: str, max_ages_s: Mapping[str, float] | None = None) -> None:
        self._database = database
        self._actor = actor
        self._max_ages_s = as_jsonb(dict(max_ages_s or {}))
        # What the dry runs have counted, so that the change that follows one need not count again for its progress.
        self._counts: dict[Selection, list[JobGroup]] = {}
        self._counted_ids: IdSet | None = None
        self.report: Report | None = None
        self.stop = asyncio.Event()
        self.progress: ProgressCallback = no_progress

    async def pin(self, selection: Selection) -> Selection:
        """Returns the selection with absolute times, none after now, so that it excludes jobs that match later."""
        return await pin_range(self._database, selection)

    async def select(self, selection: Selection) -> list[int]:
        """Returns the ids of the selected jobs, so that a preview and its confirmation can use the same jobs."""
        selection.reject_all_endpoints()
        return [job.id async for jobs in self._pages(await self.pin(selection)) for job in jobs]

    def restrict_to_next_count(self) -> None:
        """Makes later changes skip any job that the next dry run does not count, and report it as `left`.

        A pinned time range is not enough: an old job can start to match, for example by failing for the first time.
        """
        self._counted_ids = IdSet()

    async def has_jobs(self, destination: str) -> bool:
        """Whether there is such a job for this destination, registered or not."""
        async for jobs in self._pages(await self.pin(Selection(destination=destination, limit=1))):
            if jobs:
                return True
        return False

    async def _pages(self, pinned: Selection) -> AsyncIterator[list[JobSummary]]:
        """The selected jobs, in lists of those that one statement finds."""
        if pinned.ids:
            yield (await self._load_summaries(pinned.ids))[: pinned.limit]
            return
        scans, left = await self._plan(pinned), pinned.limit
        if self._needs_full_scan(pinned):
            total = await estimate_job_count(self._database)
            search = Search(self._database, scans, Budget(FULL_SCAN_SIZE), self.progress, total)
        else:
            search = Search(self._database, scans, Budget(SCAN_SIZE))
        async for ids in search.batches():
            jobs = await self._load_eligible(pinned, ids)
            yield jobs[:left]
            if left is not None and (left := max(0, left - len(jobs))) == 0:
                return
            if search.can_continue:
                self._raise_if_stopped()

    async def _plan(self, pinned: Selection) -> list[Scan]:
        """Returns the scans that find the selected jobs, in the order in which they are changed."""
        raise NotImplementedError

    def _is_eligible(self, _pinned: Selection, _job: JobSummary, /) -> bool:
        """Whether the change applies to a job that the search found. The job may have changed since the scan."""
        return True

    def _needs_full_scan(self, pinned: Selection) -> bool:
        """Whether no index has the selected jobs, so that the search takes longer than the change."""
        return not pinned.ids and pinned.discard_reason is not None and pinned.tenant is None

    async def _count_groups(self, pinned: Selection, record: IdSet | None = None) -> list[JobGroup]:
        """Counts the jobs that the filters select, with the same plan as the change. Adds their ids to `record`."""
        total = await estimate_job_count(self._database) if self._needs_full_scan(pinned) else None
        found, left = list[JobGroup](), pinned.limit
        search = Search(self._database, await self._plan(pinned), Budget(), self.progress, total)
        is_eligible = partial(self._is_eligible, pinned)
        async for ids in search.batches():
            some = await count_batch(
                self._database, ids, is_eligible, limit=left, max_ages_s=self._max_ages_s, record=record
            )
            found += some
            if left is not None and (left := left - sum(each.jobs for each in some)) == 0:
                break
            if search.can_continue:
                self._raise_if_stopped()
        return found

    async def _total(self, pinned: Selection, report: Report) -> int | None:
        """How many jobs a change will handle, if somebody watches it."""
        if pinned.ids or pinned.limit or self.progress is no_progress or self._needs_full_scan(pinned):
            return len(pinned.ids) or pinned.limit
        counted = self._counts.pop(pinned, None) or await self._count_groups(pinned)
        return report.matched + sum(each.jobs for each in counted) if counted else None

    async def _load_eligible(self, pinned: Selection, ids: list[int]) -> list[JobSummary]:
        """Loads the jobs that a search found, and returns the eligible ones in the same order."""
        jobs = {job.id: job for job in await self._load_summaries(ids)}
        return [jobs[job_id] for job_id in ids if job_id in jobs and self._is_eligible(pinned, jobs[job_id])]

    async def _load_summaries(self, ids: Sequence[int]) -> list[JobSummary]:
        """The jobs with these ids, by destination and id."""
        parameters = {"ids": list(ids), "max_ages_s": self._max_ages_s}
        [rows] = await self._database.transact(("job_summaries", parameters)) if ids else [[]]
        return [row.into(JobSummary) for row in rows]

    async def _apply(
        self,
        selection: Selection,
        report: Report,
        allowed: EligibilityRule,
        act: BatchTransaction[JobSummary, ChangedJob],
        how: BulkOptions,
    ) -> Report:
        """Changes the selected jobs in batches and counts them in `report`, which it returns.

        `act` changes one batch in one transaction.
        """
        selection.reject_all_endpoints()
        self.report, rate_per_s = report, how.get("rate_per_s")
        # Ten batches a second at a low rate, full batches at a high one.
        size = _BATCH if rate_per_s is None else max(1, min(_BATCH, round(rate_per_s / 10)))
        next_s = time.monotonic()
        redrives = report.verb == "redrive"
        pinned = await self.pin(selection)
        if report.dry_run and not pinned.ids:
            self._counts[pinned] = await self._count_groups(pinned, self._counted_ids)
            return predict_report(report, self._counts[pinned], allowed)
        total = await self._total(pinned, report)
        # For a scan of the whole table, `_pages` reports the progress.
        tell = no_progress if self._needs_full_scan(pinned) else self.progress
        what = "jobs counted" if report.dry_run else f"jobs {report.past_tense}"
        async for jobs in self._pages(pinned):
            tell(what, report.changed + report.refused + report.left, total)
            report.matched += len(jobs)
            _refuse_missing(report, selection.ids, jobs)
            some = allowed(report, jobs if pinned.ids else self._skip_uncounted(report, jobs))
            for batch in (some[start : start + size] for start in range(0, len(some), size)):
                if report.dry_run:
                    changed = [ChangedJob(each.id, each.destination, None, redrives and each.marked) for each in batch]
                else:
                    await self._wait(next_s)
                    next_s = time.monotonic() + len(batch) / rate_per_s if rate_per_s is not None else 0.0
                    changed = await apply_skipping_locked(batch, act)
                report.changed += len(changed)
                report.left += len(batch) - len(changed)
                tell(what, report.changed + report.refused + report.left, total)
                expired = {each.id for each in batch if redrives and each.past_expiry}
                for each in changed:
                    report.past_expiry += each.id in expired
                    report.marked += each.marked
                    if each.destination is not None:
                        report.destinations[each.destination] = report.destinations.get(each.destination, 0) + 1
        add_summary_reasons(report)
        return report

    def _skip_uncounted(self, report: Report, jobs: list[JobSummary]) -> list[JobSummary]:
        if self._counted_ids is None:
            return jobs
        counted = [job for job in jobs if job.id in self._counted_ids]
        report.left += len(jobs) - len(counted)
        return counted

    async def _wait(self, until_s: float) -> None:
        """Sleeps until `until_s` on the monotonic clock. Raises StoppedError once `stop` is set."""
        if (left_s := until_s - time.monotonic()) > 0:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.stop.wait(), left_s)
        self._raise_if_stopped()

    def _raise_if_stopped(self) -> None:
        if self.stop.is_set():
            raise StoppedError("interrupted; the remaining jobs are unchanged; run the same command again to continue")


async def discard_jobs(
    database: Database, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
) -> list[ChangedJob]:
    """Discards jobs and advances their lanes. Returns the jobs that it discarded; see discard.sql."""
    touched = {(each.destination, each.entity_key) for each in batch if each.destination and each.entity_key}
    async with lanes.lock(database, touched, wait_for_locks=wait_for_locks) as transaction:
        jobs = sorted(batch, key=lambda job: job.id)
        which = {"ids": [job.id for job in jobs], "destinations": [job.destination for job in jobs]}
        rows = await transaction.fetch("discard", {**which, **parameters})
    return [row.into(ChangedJob, marked=False) for row in rows]


async def make_due(
    database: Database, statement: str, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
) -> list[ChangedJob]:
    """Makes jobs due with `statement`, which locks only their rows, and wakes the replicas. Returns them."""
    async with database.transaction(wait_for_locks=wait_for_locks) as transaction:
        rows = await transaction.fetch(statement, {"ids": [job.id for job in batch], **parameters})
    await notify_replicas(database, (row.destination for row in rows))
    return [row.into(ChangedJob) for row in rows]


def _refuse_missing(report: Report, ids: Sequence[int], jobs: Sequence[JobSummary]) -> None:
    missing = sorted(set(ids) - {job.id for job in jobs})
    report.refused += len(missing)
    report.reasons += [f"there is no job {job_id}" for job_id in missing]
