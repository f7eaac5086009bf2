"""The service layer shared by the dashboard and the API, so that both return the same data."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, NamedTuple

from starlette.exceptions import HTTPException

from relay.captures.explanation import map_remedies
from relay.captures.listing import CaptureList, list_captures
from relay.config import Settings
from relay.database.connection.errors import INVALID_VALUE_ERRORS
from relay.database.connection.invalid_text import translate_text_errors
from relay.database.connection.pool import Database
from relay.endpoints.summary import EndpointSummary
from relay.model.destination import Destination, RetryLimits, Role
from relay.model.endpoints import PREFIX, EndpointPolicy, is_endpoint
from relay.model.finding import Finding
from relay.model.portal import PortalPolicy
from relay.multidb.sleep_status import Asleep
from relay.operator.bulk.batches import BulkOperation
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import BEHIND_CAP, DeadLetterPage, DeadLetters, excludes_endpoints
from relay.operator.bulk.erasure import Erasure
from relay.operator.bulk.report import Report, Verb
from relay.operator.bulk.retries import Retries
from relay.operator.bulk.route import Routed, route, subscription_digest
from relay.operator.bulk.summary import JobSummary
from relay.operator.destinations.configured import DestinationView, describe_config
from relay.operator.destinations.registry import Destinations
from relay.operator.endpoints.tenants import Tenants
from relay.operator.findings.diagnosis import diagnose, sample_job_hashes
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.jobs.dead_groups import DeadGroups, dead_groups
from relay.operator.jobs.results import JobResult, job_results
from relay.operator.jobs.search.cursor import Cursor, Position
from relay.operator.jobs.search.keys import list_by_key
from relay.operator.jobs.search.listing import JobCount, JobPage, ListedJob, add_open_jobs, count_jobs, list_jobs
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.sequence import resolve_job_id
from relay.operator.jobs.single import Cancelled, JobDetails, Jobs, add_request_preview, strip_responses
from relay.operator.jobs.tail import EndedAttempt, recent_attempts
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.replay.replays import Replays
from relay.operator.status.audit_log import Operation, audit_log
from relay.operator.status.snapshot import LiveReplica, WaitingLane
from relay.operator.status.traffic import Step, TrafficHistory, load_traffic, load_traffic_history
from relay.operator.status.vacuum import VacuumHolder
from relay.operator.timers import timer_list_command
from relay.operator.trials.ping import Pinged, PingRequest, ping, preview_ping, record_ping
from relay.text.commands import scope_to_database
from relay.web.admin.params import (
    parse_int,
    parse_job_query,
    parse_selection,
)

BulkActionName = Verb


class BulkAction(NamedTuple):
    """A bulk action: its dashboard path, the class and method that implement it, and the method's boolean options."""

    path: str
    bulk_class: type[BulkOperation]
    method: Callable[..., Awaitable[Report]]
    options: tuple[str, ...] = ()


BULK_ACTIONS: dict[BulkActionName, BulkAction] = {
    "redrive": BulkAction("/dead/redrive", DeadLetters, DeadLetters.redrive, ("force", "delivered", "with_later")),
    "discard": BulkAction("/dead/discard", DeadLetters, DeadLetters.discard),
    "retry": BulkAction("/jobs/retry", Retries, Retries.retry, ("reset_attempts",)),
    "cancel": BulkAction("/jobs/cancel", WaitingJobs, WaitingJobs.cancel),
    "erase": BulkAction("/jobs/erase", Erasure, Erasure.erase, ("discard",)),
}

# The maximum number of jobs that one request may change.
MAX_BULK_JOBS = 1_000
# A page stops searching after this many batches (SQL statements), and shows a link to continue. MAX_BATCHES applies to
# job lists and counts, and MAX_SMALL_BATCHES to the shorter statements that list dead letters and unrouted jobs.
MAX_BATCHES = 20
MAX_SMALL_BATCHES = 100
# The maximum number of audit log entries in an API response.
MAX_AUDIT_ENTRIES = 100
# The maximum number of destinations that a form suggests. Users can still type any other name.
MAX_DESTINATION_CHOICES = 1_000


@dataclass(frozen=True, slots=True)
class Overview:
    """A snapshot of the outbox, taken by the replica named in `here`.

    If the unfinished or dead jobs reach `cap`, their counts come from the full count taken at `counted_at`, as does
    each `outlook`. If there is no full count, the counts stop at `cap`, as indicated by `capped` or `unrouted_more`. A
    lane's `behind` always stops at `cap`.

    `findings` explain why jobs are not being delivered, most severe first.

    `endpoints` is null if endpoints are disabled and none exist. `destinations` and `lanes` exclude endpoints. `asleep`
    is null unless the database is sleeping. A sleeping database has no `replicas`, but is still served.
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
        """Whether a replica is connected, or the database is asleep and a replica checks it periodically."""
        return bool(self.replicas or self.asleep)


@dataclass(frozen=True, slots=True)
class JobView:
    """A job, and the number of jobs that wait behind it, up to 100."""

    shown: JobDetails
    behind: int | None


class AdminService:
    """Reads and changes the outbox for the dashboard and the API.

    `name` is the database name, or "" in single-database mode. `destinations` contains the configured destinations. If
    `viewer_payloads` is false, viewers cannot see payloads, headers or responses. `endpoints` and `portal` are None if
    their configuration sections are absent. `settings` returns the current settings.
    """

    def __init__(
        self,
        database: Database,
        name: str = "",
        *,
        replica: str,
        destinations: Mapping[str, Destination],
        settings: Callable[[], Settings | None] = lambda: None,
        viewer_payloads: bool = True,
        endpoints: EndpointPolicy | None = None,
        portal: PortalPolicy | None = None,
    ) -> None:
        self.name = name
        self.tenants = Tenants(database, name, endpoints, portal)
        self.has_endpoints = endpoints is not None
        self._endpoint_limits = (
            {} if endpoints is None else {PREFIX: RetryLimits(endpoints.template.retry, endpoints.discard_after_s)}
        )
        self._viewer_payloads = viewer_payloads
        self.replica = replica
        self._database = database
        #: Public for pages that query the database directly instead of through this service.
        self.database = database
        self._destinations = destinations
        self._settings = settings

    async def overview(self) -> Overview:
        """Returns a snapshot of the outbox."""
        status = await diagnose(self._database, ExpectedConfig.from_destinations(self._destinations, self._settings()))
        destinations = [
            DestinationView(
                destination,
                describe_config(self._destinations[destination.name])
                if destination.name in self._destinations
                else None,
            )
            for destination in status.destinations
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
            [finding.in_database(self.name) for finding in status.findings],
            status.counted_at,
            status.unrouted_more,
        )

    async def timer_search_command(self, entity_key: str | None, tenant: str | None = None) -> str | None:
        """Returns the CLI command that lists the timers of an entity or tenant, or None if none can exist."""
        command = await timer_list_command(self._database, entity_key=entity_key, tenant=tenant)
        return f"{command} --database {self.name}" if command and self.name else command

    async def sampled_jobs(self) -> frozenset[int]:
        """Returns hashes of a sample of jobs, which are used to detect that two databases are copies of each other."""
        return await sample_job_hashes(self._database)

    async def traffic(self, period: str, destination: str | None = None) -> list[Step]:
        """Returns all replicas' delivery statistics over `period`, for one destination or, if None, for all."""
        return await load_traffic(self._database, period, destination)

    async def history(self, period: str, destination: str | None = None) -> TrafficHistory:
        """Like `traffic`, but with the additional data for the charts, such as the backlog per destination."""
        return await load_traffic_history(self._database, period, destination)

    async def attempts(self, filters: Mapping[str, str], *, limit: int) -> list[EndedAttempt]:
        """Returns the newest attempts that match the filters `destination` and `entity`."""
        destination, entity_key = filters.get("destination"), filters.get("entity")
        return await recent_attempts(self._database, destination=destination, entity_key=entity_key, limit=limit)

    async def dead_letters(
        self, selection: Selection, *, after: Position | None, limit: int, to_end: bool = False
    ) -> DeadLetterPage:
        """Returns a page of the selected dead letters. Scans at most MAX_SMALL_BATCHES unless `to_end` is true."""
        max_batches = None if to_end else MAX_SMALL_BATCHES
        return await self._dead_letters().page(
            selection, after=after, limit=limit, behind_cap=BEHIND_CAP, max_batches=max_batches
        )

    async def results(self, ids: Sequence[int], role: Role | None) -> dict[int, JobResult]:
        """Returns the latest result of each job, with a response excerpt only if the role may see responses."""
        return await job_results(self._database, ids, with_responses=self.shows_payloads(role))

    async def dead_groups(self, selection: Selection, *, limit: int) -> DeadGroups:
        """Returns the largest groups of the selected dead letters."""
        groups, _ = await dead_groups(self._database, selection, limit=limit)
        return groups

    async def dead_groups_batch(
        self, selection: Selection, *, after: Position | None, limit: int
    ) -> tuple[DeadGroups, Position | None]:
        """Like `dead_groups`, but scans at most MAX_BATCHES from `after`. Also returns the next position."""
        return await dead_groups(self._database, selection, limit=limit, after=after, max_batches=MAX_BATCHES)

    async def jobs(self, filters: Mapping[str, str], role: Role | None, **options: Any) -> JobPage:
        """Returns one page of the jobs that match `filters` (see JOB_FILTERS). See `search_jobs` for the options."""
        return await self.search_jobs(parse_job_query(filters), filters, role, **options)

    async def search_jobs(
        self,
        query: JobQuery,
        filters: Mapping[str, str],
        role: Role | None,
        *,
        limit: int,
        cursor: Cursor | None = None,
        max_batches: int = 1,
        to_end: bool = False,
        key_lookup: bool = False,
        progress: ProgressCallback = no_progress,
    ) -> JobPage:
        """Returns one page of the jobs that match `query`, which was built from the user's `filters`.

        A search of finished jobs or payloads stops after `max_batches`. Any other search stops after MAX_BATCHES,
        unless `to_end` is true. If `key_lookup` is true, a search by idempotency key checks recent and unfinished jobs
        first; see `list_by_key`.
        """
        if "payload" in filters and not self.shows_payloads(role):
            raise HTTPException(403, "the viewer token does not show payloads")
        if "payload" in filters and "since" not in filters:
            raise HTTPException(400, "payload: give a time range with since")
        batches: int | None = max_batches
        if query.only_open_jobs and not query.payload:
            batches = None if to_end else MAX_BATCHES
        try:
            with translate_text_errors(filters.items):
                if key_lookup and "key" in filters:
                    return await list_by_key(
                        self._database, query, limit=limit, cursor=cursor, max_batches=batches, to_end=to_end
                    )
                return await list_jobs(
                    self._database, query, limit=limit, cursor=cursor, max_batches=batches, progress=progress
                )
        except INVALID_VALUE_ERRORS as error:
            if cursor is None:
                raise
            # The timestamp and names inside a client's cursor are not validated until PostgreSQL reads them.
            raise HTTPException(400, "cursor: invalid pagination cursor") from error
        except ValueError as error:
            raise HTTPException(400, str(error)) from error

    async def add_open_jobs(self, page: JobPage, filters: Mapping[str, str], *, to_end: bool = False) -> JobPage:
        """Adds older unfinished and dead jobs (`open_jobs`) to the first page of an entity's job history."""
        if page.cursor is None or "entity" not in filters or filters.keys() & {"status", "due", "key", "payload"}:
            return page
        return await add_open_jobs(self._database, parse_selection(filters), page, to_end=to_end)

    async def job_counts(self, filters: Mapping[str, str]) -> dict[str, JobCount]:
        """Counts the matching jobs per status. Returns {} for a search by key or payload, which is too costly."""
        if "key" in filters or "payload" in filters:
            return {}
        return await count_jobs(self._database, parse_selection(filters))

    async def destination_names(self) -> list[str]:
        """Returns the sorted names of registered and configured destinations, up to MAX_DESTINATION_CHOICES."""
        registered = await Destinations(self._database).registered()
        return sorted({*self._destinations, *(destination.name for destination in registered)})[
            :MAX_DESTINATION_CHOICES
        ]

    async def topics(self, destination: str) -> Sequence[str]:
        """Returns the topics that are routed to a destination."""
        registered = await Destinations(self._database).registered()
        return next((entry.topics for entry in registered if entry.name == destination), ())

    def retry_limits(self, destination: str) -> RetryLimits | None:
        """Returns the retry limits of a destination or endpoint, or None if it is not configured on this replica."""
        return self._retry_limits().get(PREFIX if is_endpoint(destination) else destination)

    async def find_by_id(self, text: str) -> list[ListedJob]:
        """Returns a list containing the job whose id or Relay-Sequence is `text`, or an empty list if there is none."""
        if not (ids := _parse_id(text)):
            return []
        ids = [await resolve_job_id(self._database, number) for number in ids]
        return (await list_jobs(self._database, JobQuery().with_ids(ids), limit=1)).jobs

    async def summaries(self, ids: Sequence[int]) -> list[JobSummary]:
        """Returns the jobs with these ids, in any status."""
        # A selection without ids would match every dead letter.
        return await self._dead_letters().find(Selection(ids=tuple(ids))) if ids else []

    async def job(self, number: int, role: Role | None) -> JobView:
        """Returns the job with this id or Relay-Sequence. Raises HTTPException 404 if it does not exist."""
        job_id = await resolve_job_id(self._database, number)
        summaries = await self.summaries([job_id])
        if not summaries:
            raise HTTPException(404, f"there is no job {job_id}; retention deletes finished jobs")
        with_content = self.shows_payloads(role)
        [details] = await self._jobs().show(
            str(job_id), by_key=False, attempt_limits=self._max_attempts_by_destination(), content=with_content
        )
        details = await add_request_preview(details, self._destinations, self.name)
        if not with_content:
            details = strip_responses(details)
        return JobView(replace(details, why=scope_to_database(details.why, self.name)), summaries[0].behind)

    def bulk_operation(self, verb: BulkActionName, actor: str = "") -> BulkOperation:
        """Returns the object that implements a bulk action. Its changes are audited under the name `actor`."""
        return BULK_ACTIONS[verb].bulk_class(self._database, actor=actor, max_ages_s=self._max_ages_s())

    async def run_bulk_action(
        self,
        verb: BulkActionName,
        target: Sequence[int] | str,
        *,
        actor: str,
        dry_run: bool = False,
        why: str | None = None,
        **options: bool,
    ) -> Report:
        """Runs a bulk action on `target`: either job ids, or a destination name for its first MAX_BULK_JOBS jobs."""
        if not target:  # a selection without ids would match every job
            return Report(verb, dry_run)
        selection = (
            Selection(destination=target, limit=MAX_BULK_JOBS)
            if isinstance(target, str)
            else Selection(ids=tuple(target))
        )
        if verb == "erase" and not (selection.ids and (why or dry_run)):
            raise HTTPException(400, "an erasure needs ids and a reason")
        operation = self.bulk_operation(verb, actor)
        report = await BULK_ACTIONS[verb].method(operation, selection, why=why, dry_run=dry_run, **options)
        return replace(report, reasons=[scope_to_database(reason, self.name) for reason in report.reasons])

    async def route(
        self, topic: str | None, *, actor: str, dry_run: bool = False, why: str | None = None, force: bool = False
    ) -> Routed:
        """Routes up to about MAX_BULK_JOBS unrouted jobs to the current subscribers of their topics."""
        routed = Routed(dry_run)
        await route(self._database, routed, actor=actor, topic=topic, why=why, force=force, limit=MAX_BULK_JOBS)
        return routed

    async def route_batch(
        self, topic: str | None, *, start: str, actor: str, why: str | None, force: bool = False
    ) -> tuple[Routed, str | None]:
        """Like `route`, but scans at most MAX_SMALL_BATCHES. Also returns `start` for the next call, or None if done.

        The scan restarts from the oldest job if the subscriptions have changed since the previous call.
        """
        routed, digest = Routed(dry_run=False), await subscription_digest(self._database)
        previous_digest, _, previous_id = start.partition(":")
        after = parse_int(previous_id, "start") if previous_digest == digest and previous_id != "0" else 0
        limits: dict[str, Any] = {"limit": MAX_BULK_JOBS, "after": after, "max_batches": MAX_SMALL_BATCHES}
        last_id = await route(self._database, routed, actor=actor, topic=topic, why=why, force=force, **limits)
        return routed, None if last_id is None else f"{digest}:{last_id}"

    async def preview_route(self, topic: str | None, *, after: int) -> tuple[Routed, int | None]:
        """Dry-runs `route_batch` on jobs with ids above `after`. Also returns the last id if it stopped early."""
        routed = Routed(dry_run=True)
        last_id = await route(
            self._database,
            routed,
            actor="",
            topic=topic,
            limit=MAX_BULK_JOBS,
            after=after,
            max_batches=MAX_SMALL_BATCHES,
        )
        return routed, last_id

    def replays(self, actor: str = "") -> Replays:
        """Returns the object that lists and changes replays. Its changes are audited under the name `actor`."""
        return Replays(self._database, actor=actor, configured=self._destinations, max_ages_s=self._max_ages_s())

    async def cancel(self, job_id: int, *, actor: str, why: str | None, dry_run: bool = False) -> Cancelled:
        """Cancels a pending, blocked, dead or unrouted job. Raises RelayError if it cannot be cancelled."""
        return await self._jobs(actor).cancel(job_id, why, dry_run=dry_run)

    async def registry(self, destination: str, *, actor: str) -> Destinations:
        """Returns the destination registry, for pausing or resuming. Raises RelayError if `destination` is unknown."""
        registry = Destinations(self._database, actor=actor)
        await registry.reject_unknown(destination, self._destinations)
        return registry

    def is_configured(self, destination: str) -> bool:
        """Whether the destination is configured on this replica, which is required to send a test delivery."""
        return destination in self._destinations

    def ping_request(self, destination: str) -> PingRequest:
        """Returns what `ping` would send. Raises RelayError for an unknown destination."""
        return preview_ping(self._destinations.values(), destination, self.name)

    async def ping(self, destination: str, *, actor: str, why: str | None = None) -> Pinged:
        """Sends a test delivery from this replica. Raises RelayError for an unknown destination."""
        # A sent request cannot be undone, so first check that the database's encoding can store the audit log entry.
        await self._database.transact(("check_audit_encoding", {"actor": actor, "why": why}))
        pinged = await ping(self._destinations.values(), destination, self.name)
        await record_ping(self._database, pinged, actor=actor, why=why)
        return pinged

    async def audit_entries(self, destination: str | None = None) -> list[Operation]:
        """Returns the newest MAX_AUDIT_ENTRIES audit log entries, optionally for one destination."""
        return await audit_log(self._database, destination=destination, job_id=None, limit=MAX_AUDIT_ENTRIES)

    async def captures(self, role: Role | None) -> CaptureList:
        """Returns the captured tables and the query captures."""
        listed = await list_captures(self._database, payloads=self.shows_payloads(role))

        def scope(message: str) -> str:
            return scope_to_database(message, self.name)

        captures = [map_remedies(capture, scope) for capture in listed.captures]
        return replace(listed, captures=captures, queries=[map_remedies(query, scope) for query in listed.queries])

    def shows_payloads(self, role: Role | None) -> bool:
        """Whether this role may see payloads and the responses of receivers."""
        return self._viewer_payloads or role in {"admin", "endpoints"}

    def _dead_letters(self, actor: str = "") -> DeadLetters:
        return DeadLetters(self._database, actor=actor, max_ages_s=self._max_ages_s())

    def _retry_limits(self) -> dict[str, RetryLimits]:
        return {
            name: RetryLimits(destination.retry, destination.max_age_s)
            for name, destination in self._destinations.items()
        } | self._endpoint_limits

    def _max_attempts_by_destination(self) -> dict[str, int]:
        return {name: limits.policy.max_attempts for name, limits in self._retry_limits().items()}

    def _max_ages_s(self) -> dict[str, float]:
        return {
            name: destination.max_age_s
            for name, destination in self._destinations.items()
            if destination.max_age_s is not None
        }

    def _jobs(self, actor: str = "") -> Jobs:
        return Jobs(self._database, actor=actor)


def action_excludes_endpoints(verb: BulkActionName, filters: Mapping[str, str]) -> bool:
    """Whether a bulk action on all matching jobs excludes the dead letters of endpoints."""
    targets_dead = BULK_ACTIONS[verb].bulk_class is DeadLetters or filters.get("status") == "dead"
    return targets_dead and excludes_endpoints(parse_selection(filters))


def _parse_id(text: str) -> list[int]:
    """Returns `[id]` if the search text is a valid job id, otherwise `[]`."""
    return [int(text)] if text.isascii() and text.isdecimal() and len(text) < 19 else []
