"""Retries waiting jobs in bulk, ahead of their scheduled retry time."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Unpack

from relay.database.row import Row
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.operator.bulk.batches import BulkOperation, BulkOptions, ChangedJob, make_due
from relay.operator.bulk.counting import EligibilityRule
from relay.operator.bulk.report import Report
from relay.operator.bulk.retry_rules import explain_wait, filter_retryable, report_locked_probe, waits_for_retry
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.cursor import Order, Position
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import IndexScan, Scan, entity_lanes_scan, has_tenant_index, plan, status_scans
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.rules.diagnosis.destination_condition import summarize

# The maximum number of endpoints that one transaction locks to reschedule their probes.
_PROBE_BATCH_SIZE = 100
# The page size of retry_ranges.sql, which lists the destinations and priorities that have pending jobs.
_RANGE_BATCH_SIZE = 1_000


class Retries(BulkOperation):
    """Immediately retries jobs that are waiting for their own backoff or for their endpoint's next probe.

    A probe is a single request that tests whether a failing endpoint has recovered.
    """

    async def retry(
        self,
        selection: Selection,
        *,
        reset_attempts: bool = False,
        explain_waits: bool = True,
        **options: Unpack[BulkOptions],
    ) -> Report:
        """Makes the selected jobs due, in order of destination, priority and retry time.

        A selection by tenant is processed in id order, and a selection by entity alone in order of destination and id.
        Per-entity ordering is preserved. `reset_attempts` resets the attempt count of jobs that were in backoff. Probes
        are rescheduled last, so that each endpoint gets one probe even if its jobs span several batches.

        If `explain_waits` is true, the report names each destination that will not send its jobs although they are due.
        """
        audit_fields = {"actor": self._actor, "why": options.get("why")}
        parameters = {"reset_attempts": reset_attempts, **audit_fields}
        awaiting_by_endpoint = Counter[str]()

        async def change_batch(batch: Sequence[JobSummary], *, wait_for_locks: bool) -> list[ChangedJob]:
            made_due = await make_due(self._database, "retry", parameters, batch, wait_for_locks=wait_for_locks)
            awaiting = await self._jobs_awaiting_probe(batch)
            awaiting_by_endpoint.update(row.destination for row in awaiting)
            return list({*made_due, *(row.into(ChangedJob, marked=False) for row in awaiting)})

        report = await self._apply(
            selection, Report("retry", options.get("dry_run", False)), filter_retryable, change_batch, options
        )
        names = sorted(awaiting_by_endpoint)
        for start in range(0, len(names), _PROBE_BATCH_SIZE):
            probes = {"names": names[start : start + _PROBE_BATCH_SIZE], **audit_fields}
            [locked] = await self._database.transact(("probes_now", probes))
            for (name,) in locked:
                report_locked_probe(report, name, awaiting_by_endpoint[name])
        if explain_waits and (destinations := [name for name in report.destinations if not is_endpoint(name)]):
            report.reasons += await self._explain_waits(destinations)
        return report

    async def _explain_waits(self, names: list[str]) -> list[str]:
        registry, published = await self._database.transact(("registry", {}), ("conditions", {"destinations": names}))
        paused = {row.name for row in registry if row.paused}
        conditions = {row.name: summarize(row.replicas, row.states, row.now_epoch_s) for row in published}
        waits = (explain_wait(name, conditions.get(name), is_paused=name in paused) for name in names)
        return list(filter(None, waits))

    async def _load_summaries(self, ids: Sequence[int]) -> list[JobSummary]:
        """Loads the jobs, and sets `retry_at` to the probe time for jobs that wait only for their endpoint's probe."""
        jobs = await super()._load_summaries(ids)
        probes = {row.id: row.probe_at for row in await self._jobs_awaiting_probe(jobs)}
        return [replace(job, retry_at=probes.get(job.id, job.retry_at)) for job in jobs]

    async def _jobs_awaiting_probe(self, jobs: Sequence[JobSummary]) -> list[Row]:
        ids = [job.id for job in jobs if is_endpoint(job.destination or "")]
        [rows] = await self._database.transact(("jobs_awaiting_probe", {"ids": ids})) if ids else [[]]
        return rows

    async def _retry_ranges(self, pinned: Selection) -> list[tuple[str, int]]:
        """Returns the selected destinations and priorities that have pending jobs with a failed attempt."""
        rows, after = list[Row](), Position(0, pinned.first_destination)
        limits = {"only": pinned.one_destination, "cap": _RANGE_BATCH_SIZE}
        while page := await self._database.fetch("retry_ranges", {**after.parameters, **limits}):
            rows += page
            if len(page) < _RANGE_BATCH_SIZE:
                break
            after = Position(0, page[-1].destination, "", page[-1].priority, page[-1].retries)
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
        [[(started_at,)], awaiting_probe] = await self._database.transact(
            ("now", {}), ("endpoints_awaiting_probe", {"name": pinned.one_destination})
        )
        # First scan the jobs that are already due and wait only for their endpoint's probe. If this scan ran later, it
        # would also match the jobs that this operation has just made due.
        scans: list[Scan] = []
        for (name,) in awaiting_probe:
            scans += status_scans(JobQuery(replace(pinned, destination=name), "pending", due="now"), facts)
        backing_off, failing_endpoints = (
            replace(query, backing_off_since=started_at),
            {name for (name,) in awaiting_probe},
        )
        for name, priority in await self._retry_ranges(pinned):
            # The scans above cover the due jobs of failing endpoints, and a dry run must not count them twice.
            run_at = started_at.isoformat() if name in failing_endpoints else "-infinity"
            start = Position(destination=name, priority=priority, run_at=run_at)
            scans.append(IndexScan(backing_off, Order.CLAIM, "scan_retries", after=start))
        return scans

    async def _rule(self, **_options: bool) -> EligibilityRule:
        return filter_retryable

    def _is_eligible(self, _pinned: Selection, job: JobSummary, /) -> bool:
        return waits_for_retry(job)
