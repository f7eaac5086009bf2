"""Lists, redrives and discards dead letters."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Unpack

from relay.database.statements import Parameters
from relay.database.wake import notify_replicas
from relay.endpoints.labels import add_endpoint_labels
from relay.engine.lanes.overtaking import guard_order
from relay.engine.resend import choice
from relay.errors import RelayError
from relay.operator.bulk import batches
from relay.operator.bulk.batches import BulkOperation, BulkOptions, ChangedJob, discard_jobs
from relay.operator.bulk.counting import EligibilityRule
from relay.operator.bulk.delivered import resend_delivered
from relay.operator.bulk.redrive import redrive_jobs
from relay.operator.bulk.redrive_rules import filter_eligible
from relay.operator.bulk.report import Report
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.search.cursor import Position
from relay.operator.jobs.search.delivery_order import in_delivery_order
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.facts import load_facts
from relay.operator.jobs.search.plan import IndexScan, Scan, dead_scan, plan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection, resolve_range
from relay.operator.jobs.sequence import describe_missing_jobs
from relay.operator.jobs.single import JobDetails, Jobs
from relay.text.times import TimeRange

# Counting the jobs that wait behind a dead letter stops at this number; see count_behind.sql.
BEHIND_CAP = 100


@dataclass(frozen=True, slots=True)
class DeadLetterDetails(JobDetails):
    """A dead letter's details. `behind` is the number of jobs that wait behind it in its lane, up to 100."""

    behind: int | None = None


@dataclass(frozen=True, slots=True)
class DeadLetterPage:
    """One page of dead letters. `after` is the cursor for the next page, or None on the last page."""

    jobs: list[JobSummary]
    after: Position | None
    range: TimeRange | None


class DeadLetters(BulkOperation):
    """Lists, redrives and discards dead letters."""

    async def find(self, selection: Selection) -> list[JobSummary]:
        """Returns the selected dead letters, sorted by destination and id."""
        found: list[JobSummary] = []
        async for jobs in self._pages(await self.pin(selection), by_id=True):
            found += await self._add_list_fields(jobs, BEHIND_CAP) if jobs else []
            self.progress("dead letters found", len(found), None)
        return found

    async def page(
        self,
        selection: Selection,
        *,
        after: Position | None,
        limit: int,
        behind_cap: int,
        max_batches: int | None = None,
    ) -> DeadLetterPage:
        """Returns up to `limit` of the selected dead letters, starting after the cursor `after`.

        Counts the jobs that wait behind each dead letter, up to `behind_cap`. A page has fewer than `limit` jobs
        (possibly none) only if it is the last page, or if the search stopped after `max_batches` batches.
        """
        selection, time_range = await resolve_range(self._database, selection)
        pinned = await self.pin(selection)
        scans = await in_delivery_order(self._database, [replace(await self._dead_scan(pinned), after=after)])
        search, found = Search(self._database, scans, Budget(batches.SCAN_SIZE, max_batches)), list[JobSummary]()
        while search.can_continue and len(found) < limit:
            found += await self._load_eligible(pinned, await search.next_batch(limit - len(found)))
        return DeadLetterPage(
            await self._add_list_fields(found, behind_cap),
            search.cursor.position if search.cursor else None,
            time_range,
        )

    async def show(self, job_id: int, *, attempt_limits: Mapping[str, int]) -> DeadLetterDetails:
        """Returns one dead letter with its content. Raises RelayError if the job is not dead."""
        found = await Jobs(self._database, actor=self._actor).details(
            [job_id], attempt_limits=attempt_limits, content=True
        )
        if not found:
            raise RelayError(*await describe_missing_jobs(self._database, [job_id]))
        [details] = found
        if details.job.status != "dead":
            raise RelayError(f"job {job_id} is {details.job.status}, not dead; see `relay job show {job_id}`")
        behind = await self._count_behind([job_id], BEHIND_CAP)
        return DeadLetterDetails(details.why, details.job, details.timeline, details.content, behind.get(job_id))

    async def redrive(
        self,
        selection: Selection,
        *,
        force: bool = False,
        delivered: bool = True,
        with_later: bool = False,
        **options: Unpack[BulkOptions],
    ) -> Report:
        """Makes dead letters due again, with the same idempotency key and a reset attempt count.

        A job is refused if later jobs of its entity may already have been delivered; `force` sends it anyway, with
        `Relay-Redrive: true`. Jobs that a discard rule (such as a filter or expiry) discarded can be selected by id or
        by `discard_reason`. If `delivered` is true, delivered jobs that are selected by id are sent again too, and
        `with_later` lets their entities' later jobs follow.
        """
        choice.reject_both(with_later=with_later, force=force)
        report, why = Report("redrive", options.get("dry_run", False)), options.get("why")
        self.report, delivered = report, delivered and bool(selection.ids)
        jobs = (await self._load_summaries(selection.ids))[: selection.limit] if delivered else []
        done = {job.id: job for job in jobs if job.status == "done"}
        if done:
            ids = tuple(job_id for job_id in selection.ids if job_id not in done)
            selection = replace(selection, ids=ids, limit=selection.limit and selection.limit - len(done))
        # A selection without ids would match every dead letter.
        if not done or (selection.ids and selection.limit != 0):
            change_batch = partial(self._redrive_batch, {"force": force, "actor": self._actor, "why": why})
            rule = await self._rule(force=force, delivered=delivered)
            await self._apply(selection, report, rule, change_batch, options)
        await resend_delivered(
            self._database,
            report,
            list(done.values()),
            with_later=with_later,
            force=force,
            actor=self._actor,
            why=why,
            rate_per_s=options.get("rate_per_s"),
        )
        return report

    async def _redrive_batch(
        self, parameters: Parameters, batch: Sequence[JobSummary], *, wait_for_locks: bool
    ) -> list[ChangedJob]:
        database, parameters = self._database, {"ids": sorted(job.id for job in batch), **parameters}
        async with guard_order(database) as guard, database.transaction(wait_for_locks=wait_for_locks) as transaction:
            rows = await redrive_jobs(transaction, parameters, None if parameters["force"] else guard)
        await notify_replicas(database, (row.destination for row in rows))
        return [row.into(ChangedJob) for row in rows if row.id not in guard.overtaken]

    async def discard(self, selection: Selection, **options: Unpack[BulkOptions]) -> Report:
        """Discards dead letters, and unblocks the next jobs of their entities in the same transaction."""
        parameters = {"verb": "discard", "statuses": ["dead"], "actor": self._actor, "why": options.get("why")}
        change_batch = partial(discard_jobs, self._database, parameters)
        return await self._apply(
            selection, Report("discard", options.get("dry_run", False)), filter_eligible, change_batch, options
        )

    async def _plan(self, pinned: Selection) -> list[Scan]:
        if pinned.discard_reason is None:
            return [await self._dead_scan(pinned)]
        # The default order is newest first.
        query = JobQuery(pinned, "discarded", sort="oldest", time_column="finished_at")
        return plan(query, await load_facts(self._database, query))

    async def _dead_scan(self, pinned: Selection) -> IndexScan:
        selection = replace(pinned, without_endpoints=excludes_endpoints(pinned))
        query = JobQuery(selection, "dead", time_column="finished_at")
        return dead_scan(query, await load_facts(self._database, query))

    async def _rule(self, **options: bool) -> EligibilityRule:
        return partial(filter_eligible, force=options.get("force", False), delivered=options.get("delivered", False))

    def _is_eligible(self, pinned: Selection, job: JobSummary, /) -> bool:
        return job.status == "dead" if pinned.discard_reason is None else job.discard_reason is not None

    async def _add_list_fields(self, jobs: Sequence[JobSummary], cap: int) -> list[JobSummary]:
        """Returns the jobs with their `behind` count and `endpoint` label filled in."""
        behind = await self._count_behind([job.id for job in jobs if job.holds_lane], cap)
        return await add_endpoint_labels(self._database, [replace(job, behind=behind.get(job.id)) for job in jobs])

    async def _count_behind(self, ids: Sequence[int], cap: int) -> dict[int, int]:
        [rows] = await self._database.transact(("count_behind", {"ids": list(ids), "cap": cap}))
        return dict(rows)


def excludes_endpoints(selection: Selection) -> bool:
    """Whether the selection omits the dead letters of endpoints. This is the default, because tenants handle those."""
    return not (selection.ids or selection.destination or selection.tenant or selection.discard_reason)
