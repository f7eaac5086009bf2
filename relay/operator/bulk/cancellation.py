"""Cancels waiting jobs in bulk."""

from dataclasses import replace
from functools import partial
from typing import Unpack

from relay.model.delivery import CANCELLABLE
from relay.operator.bulk.batches import BulkOperation, BulkOptions, discard_jobs
from relay.operator.bulk.cancel_rules import filter_cancellable
from relay.operator.bulk.counting import EligibilityRule
from relay.operator.bulk.report import Report
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import Scan, has_tenant_index, plan, status_scans
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.replay.backfills import backfilling_destinations

# The maximum number of running jobs that are counted; see count_running.sql.
_RUNNING_CAP = 1_000


class WaitingJobs(BulkOperation):
    """Cancels jobs that are pending, blocked or unrouted."""

    async def cancel(self, selection: Selection, **options: Unpack[BulkOptions]) -> Report:
        """Cancels the selected jobs, except running ones, and unblocks their entities' next jobs in one transaction.

        Jobs with an entity key are cancelled first, each lane in delivery order, followed by jobs without an entity
        key. Unrouted jobs are cancelled oldest first, and so are a tenant's jobs if job_tenant exists.
        """
        report = Report("cancel", options.get("dry_run", False))
        pinned = await self.pin(selection)
        await self._reject_running(report, pinned)
        parameters = {"verb": "cancel", "statuses": CANCELLABLE, "actor": self._actor, "why": options.get("why")}
        change_batch = partial(discard_jobs, self._database, parameters)
        return await self._apply(pinned, report, await self._rule(), change_batch, options)

    async def _rule(self, **_options: bool) -> EligibilityRule:
        return partial(filter_cancellable, backfilled=await backfilling_destinations(self._database))

    async def _reject_running(self, report: Report, pinned: Selection) -> None:
        if pinned.unrouted or pinned.ids:
            return
        [(running,)] = await self._database.fetch("count_running", {**JobQuery(pinned).parameters, "cap": _RUNNING_CAP})
        if running:
            report.matched += running
            report.refused += running
            more = " or more" if running == _RUNNING_CAP else ""
            report.reasons.append(f"{running}{more} running: an in-flight request cannot be cancelled; try again later")

    async def _plan(self, pinned: Selection) -> list[Scan]:
        query = JobQuery(pinned, "unrouted" if pinned.unrouted else "waiting")
        facts = await load_facts(self._database, query)
        if pinned.unrouted and pinned.entity_key is None:
            return [*status_scans(query, facts)]
        return plan(replace(query, sort="oldest") if has_tenant_index(query, facts) else query, facts)

    def _is_eligible(self, _pinned: Selection, job: JobSummary, /) -> bool:
        return job.status in CANCELLABLE
