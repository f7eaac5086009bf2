"""Cancels many waiting jobs at once."""

from functools import partial
from typing import Unpack

from relay.database.statements import Parameters
from relay.operator.bulk.batches import Bulk, How, discard_jobs
from relay.operator.jobs.selection import IndexPosition, Selection, Walk, reads_by_tenant, tenant_walk, walk_of
from relay.operator.operations.cancel import CANCELLABLE, cancellable
from relay.operator.operations.report import Report
from relay.operator.operations.summary import JobSummary
from relay.replay.backfills import being_backfilled

# The count of running jobs stops here; see count_running.sql.
_RUNNING_CAP = 1_000


class WaitingJobs(Bulk):
    """Cancels jobs that are pending, blocked or unrouted."""

    async def cancel(self, selection: Selection, **how: Unpack[How]) -> Report:
        """Cancels the selected jobs and advances their lanes in the same transaction. Refuses running jobs.

        Jobs with an entity key come first, by destination, entity key and id; then jobs without one. Those of a tenant
        come by id.
        """
        report = Report("cancel", how.get("dry_run", False))
        pinned = await self.pin(selection)
        await self._refuse_running(report, pinned)
        backfilled = await being_backfilled(self._database)
        parameters = {"verb": "cancel", "statuses": CANCELLABLE, "actor": self._actor, "why": how.get("why")}
        act = partial(discard_jobs, self._database, parameters)
        return await self._change(pinned, report, partial(cancellable, backfilled=backfilled), act, how)

    async def _refuse_running(self, report: Report, pinned: Selection) -> None:
        if pinned.unrouted or pinned.ids:
            return
        [[(running,)]] = await self._database.transact(("count_running", {**pinned.filters, "cap": _RUNNING_CAP}))
        if running:
            report.matched += running
            report.refused += running
            more = " or more" if running == _RUNNING_CAP else ""
            report.reasons.append(f"{running}{more} running: a request in flight cannot be recalled; try again later")

    async def _countable(self, pinned: Selection) -> Parameters:
        kind = "unrouted" if pinned.unrouted else "waiting"
        return {"kind": kind, "by_id": await reads_by_tenant(self._database, pinned)}

    async def _walks(self, pinned: Selection) -> list[Walk]:
        # Lanes are sorted by destination first, so an entity key narrows the scan only within one destination.
        start = IndexPosition(0, pinned.first_destination, (pinned.destination and pinned.entity_key) or "")
        if pinned.unrouted:
            return [walk_of("unrouted", pinned, start, _waits)]
        if of_tenant := await tenant_walk(self._database, pinned, _waits, status="waiting"):
            return [of_tenant]
        lanes = walk_of("lanes", pinned, start, _waits)
        unordered = walk_of("due", pinned, start, lambda job: _waits(job) and job.entity_key is None)
        return [lanes] if pinned.entity_key else [lanes, unordered]


def _waits(job: JobSummary) -> bool:
    return job.status in CANCELLABLE
