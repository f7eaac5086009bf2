"""Retries many waiting jobs at once."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Unpack

from relay.database.row import Row
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.operator.bulk.batches import BulkOperation, BulkOptions, ChangedJob, make_due
from relay.operator.bulk.report import Report
from relay.operator.bulk.retry_rules import filter_retryable, report_locked_probe, waits_for_retry
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.cursor import Order, Position
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import IndexScan, Scan, entity_lanes_scan, has_tenant_index, plan, status_scans
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection

# How many endpoints one transaction locks.
_PROBES = 100
# How many ranges of job_due one statement finds.
_RANGE_BATCH_SIZE = 1_000


class Retries(BulkOperation):
    """Makes jobs due that wait for a retry: for their own backoff, or for the next probe of their endpoint.

    A probe is the single request with which a replica tries a failing endpoint again.
    """

    async def retry(self, selection: Selection, *, reset_attempts: bool = False, **how: Unpack[BulkOptions]) -> Report:
        """Makes the selected jobs due, by destination, priority and the time of their retry; a tenant's by id.

        Without a tenant, an entity's jobs come by destination and id. Each job keeps its position in its entity's
        order, and the attempts that it has used unless `reset_attempts` and it was backing off. The probes come last,
        so that an endpoint gets one however many batches its jobs fill.
        """
        recorded = {"actor": self._actor, "why": how.get("why")}
        parameters = {"reset_attempts": reset_attempts, **recorded}
        waiting = Counter[str]()

        async def act(some: Sequence[JobSummary], *, wait_for_locks: bool) -> list[ChangedJob]:
            made_due = await make_due(self._database, "retry", parameters, some, wait_for_locks=wait_for_locks)
            waiters = await self._probe_waiters(some)
            waiting.update(row.destination for row in waiters)
            return list({*made_due, *(row.into(ChangedJob, marked=False) for row in waiters)})

        report = await self._apply(selection, Report("retry", how.get("dry_run", False)), filter_retryable, act, how)
        names = sorted(waiting)
        for start in range(0, len(names), _PROBES):
            probes = {"names": names[start : start + _PROBES], **recorded}
            [locked] = await self._database.transact(("probes_now", probes))
            for (name,) in locked:
                report_locked_probe(report, name, waiting[name])
        return report

    async def _load_summaries(self, ids: Sequence[int]) -> list[JobSummary]:
        """Returns the jobs with these ids. If a job waits only for its endpoint's probe, that is its `retry_at`."""
        jobs = await super()._load_summaries(ids)
        probes = {row.id: row.probe_at for row in await self._probe_waiters(jobs)}
        return [replace(job, retry_at=probes.get(job.id, job.retry_at)) for job in jobs]

    async def _probe_waiters(self, jobs: Sequence[JobSummary]) -> list[Row]:
        ids = [job.id for job in jobs if is_endpoint(job.destination or "")]
        [rows] = await self._database.transact(("jobs_awaiting_probe", {"ids": ids})) if ids else [[]]
        return rows

    async def _ranges(self, pinned: Selection) -> list[tuple[str, int]]:
        """Returns the selected destinations and priorities that have pending jobs with a failed attempt."""
        rows, after = list[Row](), Position(0, pinned.first_destination)
        limits = {"only": pinned.one_destination, "cap": _RANGE_BATCH_SIZE}
        while some := await self._database.fetch("retry_ranges", {**after.parameters, **limits}):
            rows += some
            if len(some) < _RANGE_BATCH_SIZE:
                break
            after = Position(0, some[-1].destination, "", some[-1].priority, some[-1].retries)
        return [
            (name, priority)
            for name, priority, retries in rows
            if retries and pinned.destination in {None, name, ALL_ENDPOINTS if is_endpoint(name) else name}
        ]

    async def _plan(self, pinned: Selection) -> list[Scan]:
        query = JobQuery(pinned, "pending")
        facts = await load_facts(self._database, query)
        if has_tenant_index(query, facts):
            return plan(replace(query, sort="oldest"), facts)
        if pinned.entity_key is not None:
            return [entity_lanes_scan(query, facts)]
        [[(began,)], awaited] = await self._database.transact(
            ("now", {}), ("endpoints_awaiting_probe", {"name": pinned.one_destination})
        )
        # Due jobs that wait for a probe come first. Otherwise, the jobs that were just made due would be found again.
        scans: list[Scan] = []
        for (name,) in awaited:
            scans += status_scans(JobQuery(replace(pinned, destination=name), "pending", due="now"), facts)
        backing_off, failing_endpoints = replace(query, backing_off_since=began), {name for (name,) in awaited}
        for name, priority in await self._ranges(pinned):
            # The due jobs of failing endpoints are already covered, and a dry run must not count them twice.
            run_at = began.isoformat() if name in failing_endpoints else "-infinity"
            start = Position(destination=name, priority=priority, run_at=run_at)
            scans.append(IndexScan(backing_off, Order.CLAIM, "scan_retries", after=start))
        return scans

    def _is_eligible(self, _pinned: Selection, job: JobSummary, /) -> bool:
        return waits_for_retry(job)
