"""Finds the jobs that a bulk action on a filtered list can change.

A request changes a limited number of jobs. If jobs that the action cannot change counted toward that limit, they would
fill every request, and repeating the action would never reach the rest.
"""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from starlette.exceptions import HTTPException

from relay.database.connection.errors import DATABASE_ERRORS
from relay.errors import RelayError
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.search.query import DueFilter, JobQuery, StatusFilter
from relay.web.admin import service as limits
from relay.web.admin.params import format_position, get_cursor, parse_job_query, parse_position
from relay.web.admin.service import BULK_ACTIONS, AdminService, BulkActionName, action_excludes_endpoints

#: The query parameters that say where a search continues.
POSITION_PARAMETERS = ("part", "cursor", "after")
# A search examines at most this number of pages, each with up to MAX_BULK_JOBS jobs.
MAX_PAGES = 10
# Running jobs cannot be cancelled. They are searched for so that the preview can say so.
_CANCEL_STATUSES: tuple[StatusFilter, ...] = ("waiting", "unrouted", "running")
# For each value of the `due` filter, the subsets of its jobs that wait for their own retry.
_RETRY_SUBSETS: dict[DueFilter | None, tuple[DueFilter, ...]] = {
    None: ("retrying", "early"),
    "failed": ("retrying", "early"),
    "retrying": ("retrying",),
    "later": ("retrying",),
    "now": ("early",),
}


class _Page(NamedTuple):
    """Matching job ids, and the query parameters at which this page and the next one start."""

    ids: list[int]
    start: dict[str, str]
    next: dict[str, str] | None
    status: StatusFilter | None = None
    unsearched_notice: str | None = None


@dataclass(slots=True)
class Matches:
    """The jobs that a search found, in the order of their list.

    `allowed` are the jobs that the action changes. `candidates` also includes the jobs that it rejects with a reason,
    and that an option such as `force` may allow. `start` is the position from which a search finds the first allowed
    job, and `status` is the tab that lists that job. `next` is None unless the search stopped before its end.
    """

    allowed: list[int] = field(default_factory=list)
    candidates: list[int] = field(default_factory=list)
    start: dict[str, str] = field(default_factory=dict)
    status: StatusFilter | None = None
    next: dict[str, str] | None = None
    unsearched_notice: str | None = None

    @property
    def is_partial(self) -> bool:
        """Whether more jobs may match."""
        return self.next is not None

    @property
    def first_allowed(self) -> list[int]:
        """The allowed jobs that fit into one request."""
        return self.allowed[: limits.MAX_BULK_JOBS]

    @property
    def first_candidates(self) -> list[int]:
        """The candidates that fit into one request."""
        return self.candidates[: limits.MAX_BULK_JOBS]

    @property
    def resume_at(self) -> dict[str, str]:
        """The position from which the next search finds a job to change, or else explains the rejected jobs."""
        return self.start if self.allowed else self.next or {}


@dataclass(frozen=True, slots=True)
class BulkSearch:
    """The jobs of a list with `filters`, as candidates for the action `verb` with `options`.

    Dead letters of endpoints are included only if the filters name a tenant or an endpoint.
    """

    service: AdminService
    verb: BulkActionName
    filters: Mapping[str, str]
    options: Mapping[str, bool] = field(default_factory=dict)

    async def count_remaining(self, start: Mapping[str, str]) -> Matches:
        """Finds the jobs that remain after the action. A failure ends the search, so that it cannot hide the result."""
        try:
            return await self.find(start, is_counting=True)
        except (HTTPException, RelayError, *DATABASE_ERRORS):
            return Matches(next={name: start[name] for name in POSITION_PARAMETERS if name in start})

    async def find(self, start: Mapping[str, str], *, is_counting: bool = False) -> Matches:
        """Searches from the position in `start` until it has enough jobs for one request, or further if `is_counting`.

        Raises RelayError for `ep.*` without a tenant.
        """
        query, found = parse_job_query(self.filters), Matches()
        query.selection.reject_all_endpoints()
        operation, seen, examined = self.service.bulk_operation(self.verb), set[int](), 0
        async for page in self._pages(query, start):
            ids = [job_id for job_id in page.ids if job_id not in seen]
            seen.update(ids)
            verdicts = await operation.check(self.verb, query.selection, ids, **self.options)
            if not found.allowed:
                found.start, found.status = page.start, page.status
            found.candidates += verdicts
            found.allowed += [job_id for job_id, is_allowed in verdicts.items() if is_allowed]
            found.next, found.unsearched_notice = page.next, found.unsearched_notice or page.unsearched_notice
            examined += len(page.ids)
            if examined >= MAX_PAGES * limits.MAX_BULK_JOBS:
                break
            if len(found.allowed) >= limits.MAX_BULK_JOBS and not is_counting:
                break
        return found

    def _pages(self, query: JobQuery, start: Mapping[str, str]) -> AsyncIterator[_Page]:
        """Yields pages until the search ends, or until a page is short because it has reached its scan limit."""
        is_dead_list = BULK_ACTIONS[self.verb].bulk_class is DeadLetters
        return self._dead_pages(query, start) if is_dead_list else self._job_pages(query, start)

    async def _dead_pages(self, query: JobQuery, start: Mapping[str, str]) -> AsyncIterator[_Page]:
        position = {"after": start["after"]} if start.get("after") else {}
        while True:
            page = await self.service.dead_letters(
                query.selection, after=parse_position(position), limit=limits.MAX_BULK_JOBS
            )
            following = {"after": after} if (after := format_position(page.after)) else None
            yield _Page([job.id for job in page.jobs], position, following)
            if following is None or len(page.jobs) < limits.MAX_BULK_JOBS:
                return
            position = following

    async def _job_pages(self, query: JobQuery, start: Mapping[str, str]) -> AsyncIterator[_Page]:
        without_endpoints = action_excludes_endpoints(self.verb, self.filters)
        parts = _narrow(
            self.verb, replace(query, selection=replace(query.selection, without_endpoints=without_endpoints))
        )
        if start.get("part", "0") not in map(str, range(max(1, len(parts)))):
            raise HTTPException(400, "part: not a value from a link of this page")
        position = {"part": start.get("part", "0"), "cursor": start.get("cursor", "")}
        while (index := int(position["part"])) < len(parts):
            page = await self.service.search_jobs(
                parts[index],
                self.filters,
                "admin",
                cursor=get_cursor(position),
                limit=limits.MAX_BULK_JOBS,
                max_batches=limits.MAX_BATCHES,
            )
            following = {"part": str(index if page.cursor else index + 1), "cursor": page.cursor or ""}
            is_last = int(following["part"]) == len(parts)
            ids = [job.id for job in page.jobs]
            yield _Page(ids, position, None if is_last else following, parts[index].status, page.unsearched_notice)
            if not page.complete:
                return
            position = following


def _narrow(verb: BulkActionName, query: JobQuery) -> list[JobQuery]:
    """Splits a list's query into indexed queries that skip the jobs to which the action never applies."""
    if verb == "cancel" and query.status is None:
        return [replace(query, status=status) for status in _CANCEL_STATUSES]
    if verb != "retry" or query.status not in {None, "waiting", "pending"}:
        return [query]
    pending, selection = replace(query, status="pending"), query.selection
    parts = [replace(pending, due=due) for due in _RETRY_SUBSETS.get(query.due, ())]
    # The due jobs of a failing endpoint wait for its next probe.
    if query.due in {None, "now", "untried", "failed"} and is_endpoint(name := selection.destination or ALL_ENDPOINTS):
        parts.append(replace(pending, selection=replace(selection, destination=name), due=query.due or "now"))
    return parts
