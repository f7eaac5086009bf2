"""The operations behind the dashboard and the API, so that both return the same data."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Literal, NamedTuple

from starlette.exceptions import HTTPException

from relay.captures.explanation import reworded
from relay.captures.listing import CaptureList, list_captures
from relay.config import Settings
from relay.database.connection.faults import INVALID_VALUES
from relay.database.connection.pool import Database
from relay.database.connection.unstorable import traced_to
from relay.databases.sleep_status import Asleep
from relay.endpoints.summary import EndpointSummary
from relay.model.destination import Destination, Role
from relay.model.endpoints import PREFIX, EndpointPolicy, is_endpoint
from relay.model.finding import Finding
from relay.model.portal import PortalPolicy
from relay.operator.bulk.batches import Bulk
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import BEHIND_CAP, DeadLetters, Page, leaves_out_endpoints
from relay.operator.bulk.erasure import Erasure
from relay.operator.bulk.retries import Retries
from relay.operator.bulk.route import Routed, route, subscriptions
from relay.operator.destinations.configured import DestinationView, configured
from relay.operator.destinations.registry import Destinations
from relay.operator.endpoints.tenants import Tenants
from relay.operator.findings.facts import Expected
from relay.operator.findings.reading import examine, sampled_jobs
from relay.operator.jobs.dead_groups import DeadGroups, dead_groups
from relay.operator.jobs.results import JobResult, job_results
from relay.operator.jobs.search.cursor import Cursor, Position
from relay.operator.jobs.search.keys import look_up
from relay.operator.jobs.search.listing import JobCount, JobPage, ListedJob, count_jobs, list_jobs, with_open_jobs
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Cancelled, JobDetails, Jobs, with_request, without_responses
from relay.operator.jobs.tail import EndedAttempt, newest
from relay.operator.operations.report import Report
from relay.operator.operations.summary import JobSummary
from relay.operator.progress import Progress, unobserved
from relay.operator.replay.replays import Replays
from relay.operator.status.audit_log import Operation, audit_log
from relay.operator.status.snapshot import LiveReplica, WaitingLane
from relay.operator.status.traffic import History, Step, history, traffic
from relay.operator.status.vacuum import VacuumHolder
from relay.operator.timers import timer_search
from relay.operator.trials.ping import Pinged, PingRequest, ping, record, request
from relay.text.commands import on_database
from relay.web.admin.local import LocalState
from relay.web.admin.params import cursor, format_position, job_query, number, parse_position, selection

Verb = Literal["redrive", "discard", "retry", "cancel", "erase"]


class Change(NamedTuple):
    """A change of many jobs: its path, the method that makes it, and the method's options."""

    path: str
    kind: type[Bulk]
    method: Callable[..., Awaitable[Report]]
    options: tuple[str, ...] = ()


CHANGES: dict[Verb, Change] = {
    "redrive": Change("/dead/redrive", DeadLetters, DeadLetters.redrive, ("force", "delivered")),
    "discard": Change("/dead/discard", DeadLetters, DeadLetters.discard),
    "retry": Change("/jobs/retry", Retries, Retries.retry, ("reset_attempts",)),
    "cancel": Change("/jobs/cancel", WaitingJobs, WaitingJobs.cancel),
    "erase": Change("/jobs/erase", Erasure, Erasure.erase, ("discard",)),
}

# How many jobs one request may change.
MOST_AT_ONCE = 1_000
# After how many statements a page stops searching and offers to go on: of a list of jobs or a count, and of the shorter
# statements that list dead letters and unrouted jobs.
STEPS = 20
SMALL_STEPS = 100
# How many entries of the audit log are shown.
OPERATIONS = 100
# How many destinations a form offers. Other names can be typed.
OFFERED = 1_000


@dataclass(frozen=True, slots=True)
class Overview:
    """A snapshot of the outbox, taken by the replica `here`.

    Where the unfinished or the dead jobs reach `cap`, their numbers are from the full count at `counted_at`, like each
    `outlook`. Without one they stop at `cap`, and `capped` or `unrouted_more` says so. A lane's `behind` always does.

    `findings` say why jobs do not arrive, the worst first.

    `endpoints` is null if they are not enabled and none exists. `destinations` and `lanes` leave them out. `asleep`
    is null unless the database sleeps: then it has no `replicas`, and is served nevertheless.
    """

    here: str
    cap: int
    destinations: list[DestinationView]
    lanes: list[WaitingLane]
    unrouted: int
    replicas: list[LiveReplica]
    vacuum_holder: VacuumHolder | None
    endpoints: EndpointSummary | None = None
    asleep: Asleep | None = None
    findings: list[Finding] = field(default_factory=list)
    counted_at: datetime | None = None
    unrouted_more: bool = False

    @property
    def is_served(self) -> bool:
        """Whether a replica is connected, or visits the database while it sleeps."""
        return bool(self.replicas or self.asleep)


@dataclass(frozen=True, slots=True)
class JobView:
    """A job, and the number of jobs that wait behind it, up to 100."""

    shown: JobDetails
    behind: int | None


class AdminService:
    """Reads and changes the outbox for the dashboard and the API.

    `name` is that of the database, if there are several. `destinations` are the configured ones by name. Without
    `viewer_payloads`, viewers see no payloads, headers and responses. `endpoints` and `portal` are None without these
    sections of the configuration. `settings` returns the current ones.
    """

    def __init__(
        self,
        database: Database,
        name: str = "",
        *,
        replica: str,
        destinations: Mapping[str, Destination],
        local: LocalState,
        settings: Callable[[], Settings | None] = lambda: None,
        viewer_payloads: bool = True,
        endpoints: EndpointPolicy | None = None,
        portal: PortalPolicy | None = None,
    ) -> None:
        self.name = name
        self.tenants = Tenants(database, name, endpoints, portal)
        self.has_endpoints = endpoints is not None
        self._endpoints_budget = {} if endpoints is None else {PREFIX: endpoints.template.retry.max_attempts}
        self._viewer_payloads = viewer_payloads
        self.replica = replica
        self.local = local
        self._database = database
        #: For the pages that have their operations in files of their own.
        self.database = database
        self._destinations = destinations
        self._settings = settings

    async def overview(self) -> Overview:
        """Returns a snapshot of the outbox."""
        status = await examine(self._database, Expected.of(self._destinations, self._settings()))
        destinations = [
            DestinationView(
                each, configured(self._destinations[each.name]) if each.name in self._destinations else None
            )
            for each in status.destinations
        ]
        return Overview(
            self.replica,
            status.cap,
            destinations,
            status.lanes,
            status.unrouted,
            status.replicas,
            status.vacuum_holder,
            status.endpoints,
            status.asleep,
            [each.in_database(self.name) for each in status.findings],
            status.counted_at,
            status.unrouted_more,
        )

    async def timer_search(self, entity_key: str | None, tenant: str | None = None) -> str | None:
        """Returns the command that lists their timers, if there may be any."""
        command = await timer_search(self._database, entity_key=entity_key, tenant=tenant)
        return f"{command} --database {self.name}" if command and self.name else command

    async def sampled_jobs(self) -> frozenset[int]:
        """Returns the hashes by which a copy of this database is recognised."""
        return await sampled_jobs(self._database)

    async def traffic(self, period: str, destination: str | None = None) -> list[Step]:
        """Returns what all replicas did in one of the PERIODS, for one destination or for all together."""
        return await traffic(self._database, period, destination)

    async def history(self, period: str, destination: str | None = None) -> History:
        """Returns the same as `traffic`, with what else the charts need."""
        return await history(self._database, period, destination)

    async def attempts(self, filters: Mapping[str, str], *, most: int) -> list[EndedAttempt]:
        """Returns the newest attempts that match the filters `destination` and `entity`."""
        destination, entity_key = filters.get("destination"), filters.get("entity")
        return await newest(self._database, destination=destination, entity_key=entity_key, most=most)

    async def dead_letters(
        self, selection: Selection, *, after: Position | None, most: int, to_end: bool = False
    ) -> Page:
        """Returns a page of the selected dead letters. Its search stops after SMALL_STEPS, unless it goes `to_end`."""
        max_batches = None if to_end else SMALL_STEPS
        return await self._dead_letters().page(
            selection, after=after, most=most, behind_cap=BEHIND_CAP, max_batches=max_batches
        )

    async def results(self, ids: Sequence[int], role: Role | None) -> dict[int, JobResult]:
        """Returns the latest result of each job, with a response excerpt only if the role may see responses."""
        return await job_results(self._database, ids, with_responses=self.shows_payloads(role))

    async def dead_groups(self, selection: Selection, *, most: int) -> DeadGroups:
        """Returns the largest groups of the selected dead letters."""
        found, _ = await dead_groups(self._database, selection, most=most)
        return found

    async def some_dead_groups(
        self, selection: Selection, *, after: Position | None, most: int
    ) -> tuple[DeadGroups, Position | None]:
        """Like `dead_groups` for the dead letters that STEPS find after a position, and the position of the others."""
        return await dead_groups(self._database, selection, most=most, after=after, max_batches=STEPS)

    async def matching(
        self, verb: Verb, filters: Mapping[str, str], role: Role | None, *, start: Mapping[str, str]
    ) -> tuple[list[int], dict[str, str]]:
        """Returns the ids of the next MOST_AT_ONCE jobs to change, or of those that a bounded search finds.

        `start` may have the parameter `after` or `cursor`, from which the search continues. If there may be more jobs,
        the result has that parameter for them. Dead letters of endpoints are among the jobs only if a tenant or an
        endpoint is named. Raises RelayError for `ep.*` without a tenant.
        """
        selected = selection(filters)
        selected.refuse_all_endpoints()
        if CHANGES[verb].kind is DeadLetters:
            letters = await self.dead_letters(selected, after=parse_position(start), most=MOST_AT_ONCE)
            after = format_position(letters.after)
            return [job.id for job in letters.jobs], {"after": after} if after else {}
        left_out = change_leaves_out_endpoints(verb, filters)
        page = await self.jobs(
            filters, role, cursor=cursor(start), limit=MOST_AT_ONCE, without_endpoints=left_out, max_batches=STEPS
        )
        return [job.id for job in page.jobs], {"cursor": page.cursor} if page.cursor else {}

    async def jobs(
        self,
        filters: Mapping[str, str],
        role: Role | None,
        *,
        limit: int,
        cursor: Cursor | None = None,
        without_endpoints: bool = False,
        max_batches: int = 1,
        to_end: bool = False,
        key_lookup: bool = False,
        progress: Progress = unobserved,
    ) -> JobPage:
        """Returns some of the jobs that match the filters in JOB_FILTERS.

        A search of the history or of payloads stops after `max_batches`. Any other search stops after STEPS, unless
        `to_end` is set. With `key_lookup`, a search by idempotency key starts with the likely jobs; see `look_up`.
        """
        if "payload" in filters and not self.shows_payloads(role):
            raise HTTPException(403, "the viewer token does not show payloads")
        if "payload" in filters and "since" not in filters:
            raise HTTPException(400, "payload: give a time range with since")
        query = job_query(filters)
        query = replace(query, selection=replace(query.selection, without_endpoints=without_endpoints))
        batches: int | None = max_batches
        if query.is_of_open_jobs and not query.payload:
            batches = None if to_end else STEPS
        try:
            with traced_to(filters.items):
                if key_lookup and "key" in filters:
                    return await look_up(
                        self._database, query, limit=limit, cursor=cursor, max_batches=batches, to_end=to_end
                    )
                return await list_jobs(
                    self._database, query, limit=limit, cursor=cursor, max_batches=batches, progress=progress
                )
        except INVALID_VALUES as error:
            if cursor is None:
                raise
            # Only PostgreSQL can check the time and the names in a cursor.
            raise HTTPException(400, "cursor: invalid pagination cursor") from error
        except ValueError as error:
            raise HTTPException(400, str(error)) from error

    async def waiting_for_retry(self, destination: str, topic: str | None) -> tuple[list[int], bool]:
        """Returns the ids of up to MOST_AT_ONCE jobs that wait for a retry, and whether there may be more."""
        selected = selection({"destination": destination, **({"topic": topic} if topic else {})})
        ids, more = list[int](), False
        # Each search has its own scan budget, so a backlog of due retries cannot hide the later ones.
        for due in ("retrying", "early"):
            query = JobQuery(selected, "pending", due)
            page = await list_jobs(self._database, query, limit=MOST_AT_ONCE, max_batches=STEPS)
            ids += [job.id for job in page.jobs]
            more |= page.cursor is not None
        return ids[:MOST_AT_ONCE], more or len(ids) > MOST_AT_ONCE

    async def with_open_jobs(self, page: JobPage, filters: Mapping[str, str], *, to_end: bool = False) -> JobPage:
        """Returns a first page with its `open_jobs`, if it is one of an entity's history."""
        if page.cursor is None or "entity" not in filters or filters.keys() & {"status", "due", "key", "payload"}:
            return page
        return await with_open_jobs(self._database, selection(filters), page, to_end=to_end)

    async def job_counts(self, filters: Mapping[str, str]) -> dict[str, JobCount]:
        """Returns how many jobs of each status match; nothing for a search by key or payload, which costs more."""
        if "key" in filters or "payload" in filters:
            return {}
        return await count_jobs(self._database, selection(filters))

    async def destination_names(self) -> list[str]:
        """Returns the first OFFERED names of the registered and the configured destinations."""
        registered = await Destinations(self._database).registered()
        return sorted({*self._destinations, *(each.name for each in registered)})[:OFFERED]

    async def topics(self, destination: str) -> Sequence[str]:
        """Returns the topics that are routed to a destination."""
        registered = await Destinations(self._database).registered()
        return next((each.topics for each in registered if each.name == destination), ())

    def max_attempts(self, destination: str) -> int | None:
        """Returns the attempt limit of a destination or endpoint, or None if this replica does not have it."""
        return self._budgets().get(PREFIX if is_endpoint(destination) else destination)

    async def listed_by_id(self, text: str) -> list[ListedJob]:
        """Returns the job whose id is `text`, as lists have it; nothing if there is none."""
        if not (ids := _as_ids(text)):
            return []
        return (await list_jobs(self._database, JobQuery().with_ids(ids), limit=1)).jobs

    async def summaries(self, ids: Sequence[int]) -> list[JobSummary]:
        """Returns the jobs with these ids, in any status."""
        # A selection without ids would match every dead letter.
        return await self._dead_letters().find(Selection(ids=tuple(ids))) if ids else []

    async def job(self, job_id: int, role: Role | None) -> JobView:
        """Returns one job. Raises HTTPException 404 if it does not exist."""
        found = await self.summaries([job_id])
        if not found:
            raise HTTPException(404, f"there is no job {job_id}; retention deletes finished jobs")
        content = self.shows_payloads(role)
        [details] = await self._jobs().show(str(job_id), by_key=False, budgets=self._budgets(), content=content)
        details = await with_request(details, self._destinations, self.name)
        if not content:
            details = without_responses(details)
        return JobView(replace(details, why=on_database(details.why, self.name)), found[0].behind)

    async def destination_jobs(self, verb: Verb, destination: str) -> list[int]:
        """Returns the ids of the first MOST_AT_ONCE jobs of a destination that the change would select."""
        jobs = CHANGES[verb].kind(self._database, actor="", max_ages_s=self._max_ages_s())
        return await jobs.select(Selection(destination=destination, limit=MOST_AT_ONCE))

    async def change(
        self,
        verb: Verb,
        which: Sequence[int] | str,
        *,
        actor: str,
        dry_run: bool = False,
        why: str | None = None,
        **options: bool,
    ) -> Report:
        """Changes the jobs with these ids, or the first MOST_AT_ONCE of a destination; see CHANGES."""
        if not which:  # a selection without ids would match every job
            return Report(verb, dry_run)
        chosen = (
            Selection(destination=which, limit=MOST_AT_ONCE) if isinstance(which, str) else Selection(ids=tuple(which))
        )
        if verb == "erase" and not (chosen.ids and (why or dry_run)):
            raise HTTPException(400, "an erasure needs ids and a reason")
        jobs = CHANGES[verb].kind(self._database, actor=actor, max_ages_s=self._max_ages_s())
        report = await CHANGES[verb].method(jobs, chosen, why=why, dry_run=dry_run, **options)
        return replace(report, reasons=[on_database(each, self.name) for each in report.reasons])

    async def route(self, topic: str | None, *, actor: str, dry_run: bool = False, why: str | None = None) -> Routed:
        """Routes unrouted jobs to the current subscribers of their topic, about MOST_AT_ONCE."""
        routed = Routed(dry_run)
        await route(self._database, routed, actor=actor, topic=topic, why=why, most=MOST_AT_ONCE)
        return routed

    async def route_part(
        self, topic: str | None, *, start: str, actor: str, why: str | None
    ) -> tuple[Routed, str | None]:
        """Like `route` for at most SMALL_STEPS. Also returns the `start` of the next part, if there is one.

        It begins at the oldest job again if the subscriptions have changed since the part before.
        """
        routed, current = Routed(dry_run=False), await subscriptions(self._database)
        before, _, passed = start.partition(":")
        after = number(passed, "start") if before == current and passed != "0" else 0
        limits: dict[str, Any] = {"most": MOST_AT_ONCE, "after": after, "most_steps": SMALL_STEPS}
        last = await route(self._database, routed, actor=actor, topic=topic, why=why, **limits)
        return routed, None if last is None else f"{current}:{last}"

    async def preview_route(self, topic: str | None, *, after: int) -> tuple[Routed, int | None]:
        """Like a dry run of `route_part` behind the id `after`. If it stops early, also returns the last id."""
        routed = Routed(dry_run=True)
        last = await route(
            self._database, routed, actor="", topic=topic, most=MOST_AT_ONCE, after=after, most_steps=SMALL_STEPS
        )
        return routed, last

    def replays(self, actor: str = "") -> Replays:
        """Returns the object that lists and changes replays. Its changes are audited under the name `actor`."""
        return Replays(self._database, actor=actor, configured=self._destinations, max_ages_s=self._max_ages_s())

    async def cancel(self, job_id: int, *, actor: str, why: str | None, dry_run: bool = False) -> Cancelled:
        """Cancels a pending, blocked, dead or unrouted job. Raises RelayError if it cannot be cancelled."""
        return await self._jobs(actor).cancel(job_id, why, dry_run=dry_run)

    async def registry(self, destination: str, *, actor: str) -> Destinations:
        """Returns the registry, to pause or resume a destination. Raises RelayError for an unknown one."""
        registry = Destinations(self._database, actor=actor)
        await registry.refuse_unknown(destination, self._destinations)
        return registry

    def is_configured(self, destination: str) -> bool:
        """Whether this replica has the destination, and so can test it."""
        return destination in self._destinations

    def ping_request(self, destination: str) -> PingRequest:
        """Returns what `ping` would send. Raises RelayError for an unknown destination."""
        return request(self._destinations.values(), destination, self.name)

    async def ping(self, destination: str, *, actor: str, why: str | None = None) -> Pinged:
        """Sends a test delivery from this replica. Raises RelayError for an unknown destination."""
        # A request cannot be taken back, so a text that would keep it out of the audit log is refused first.
        await self._database.transact(("storable", {"actor": actor, "why": why}))
        pinged = await ping(self._destinations.values(), destination, self.name)
        await record(self._database, pinged, actor=actor, why=why)
        return pinged

    async def operations(self, destination: str | None = None, *, job_id: int | None = None) -> list[Operation]:
        """Returns the newest OPERATIONS entries of the audit log: all, or those of a destination or a job."""
        return await audit_log(self._database, destination=destination, job_id=job_id, limit=OPERATIONS)

    async def captures(self, role: Role | None) -> CaptureList:
        """Returns the captured tables."""
        listed = await list_captures(self._database, payloads=self.shows_payloads(role))
        captures = [reworded(each, lambda sentence: on_database(sentence, self.name)) for each in listed.captures]
        return replace(listed, captures=captures)

    def shows_payloads(self, role: Role | None) -> bool:
        """Whether this role may see payloads and the responses of receivers."""
        return self._viewer_payloads or role in {"admin", "endpoints"}

    def _dead_letters(self, actor: str = "") -> DeadLetters:
        return DeadLetters(self._database, actor=actor, max_ages_s=self._max_ages_s())

    def _budgets(self) -> dict[str, int]:
        return {name: each.retry.max_attempts for name, each in self._destinations.items()} | self._endpoints_budget

    def _max_ages_s(self) -> dict[str, float]:
        return {name: each.max_age_s for name, each in self._destinations.items() if each.max_age_s is not None}

    def _jobs(self, actor: str = "") -> Jobs:
        return Jobs(self._database, actor=actor)


def change_leaves_out_endpoints(verb: Verb, filters: Mapping[str, str]) -> bool:
    """Whether a change of all jobs that match leaves out the dead jobs of endpoints."""
    of_dead = CHANGES[verb].kind is DeadLetters or filters.get("status") == "dead"
    return of_dead and leaves_out_endpoints(selection(filters))


def _as_ids(text: str) -> list[int]:
    """Returns the id that a search text is; nothing if it is not one."""
    return [int(text)] if text.isascii() and text.isdecimal() and len(text) < 19 else []
