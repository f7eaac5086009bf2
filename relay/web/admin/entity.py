"""The page of an entity: its jobs at every destination on one timeline, and its timers."""

import base64
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Annotated

from pydantic import Field, TypeAdapter
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.model.delivery import MAX_ID
from relay.operator.bulk.dead_letters import BEHIND_CAP
from relay.operator.jobs.search.listing import MAX_OPEN_JOBS
from relay.operator.timeline.entity import MAX_TIMERS, EntityReader, TimerSearch
from relay.operator.timeline.summary import find_delay_causes, format_totals, highlights
from relay.web.admin.access import Session
from relay.web.admin.guard import Guard
from relay.web.admin.links import entity_path
from relay.web.admin.params import get_cursor, get_filters, get_text, parse_int
from relay.web.admin.templating import Pages, Templating
from relay.web.admin.timeline_layout import layout_timeline

#: How many of its newest jobs the page has. Older ones that are not finished come in addition.
MAX_JOBS = 300
# The first request takes one step of each search, so that it comes at once. Each further one takes so many.
_STEPS = 20

_Id = Annotated[int, Field(ge=1, le=MAX_ID)]


@dataclass(frozen=True, slots=True)
class _Search:
    """What the searches have found so far, and where they go on. The link that continues them carries it."""

    ids: Annotated[list[_Id], Field(max_length=MAX_JOBS)]
    #: That of the list of jobs; None once it has ended.
    cursor: str | None
    timers: TimerSearch
    #: The unfinished and dead jobs that the list has not reached.
    open_ids: Annotated[list[_Id], Field(max_length=MAX_OPEN_JOBS)]


_SEARCH = TypeAdapter(_Search)


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the route of the page, below /admin."""
    return [guard.get("/entity", EntityPage(guard, templating).show, query=("key", "tenant", "job", "search"))]


class EntityPage(Pages):
    """Shows an entity. The parameter `job` names one of its jobs, which may be older than the first search reaches."""

    async def show(self, request: Request, session: Session) -> Response:
        """Shows the timeline, and the same facts as a table."""
        query = request.query_params
        # An entity key may begin or end with a blank.
        if not (key := query.get("key")) or "\0" in key:
            raise HTTPException(400, "key: give an entity key, without a NUL character")
        tenant, given = get_text(query, "tenant"), get_text(query, "search")
        job_id = parse_int(query["job"], "job") if "job" in query else None
        entity = EntityReader(self._service.database, key, tenant)
        filters = {"entity": key, **get_filters(query, ("tenant",))}
        search = await self._continued(entity, filters, _decoded(given) if given else None, session)
        ids = {*search.ids, *search.open_ids}
        is_near = job_id is not None and job_id not in ids
        told = await entity.timelines([*ids, *(await entity.nearby_ids(job_id) if job_id and is_near else ())])
        timers = await entity.timers(search.timers.found)
        holding = await self._service.summaries(
            [each.job.id for each in find_delay_causes(told) if each.job.holds_lane]
        )
        is_full = len(search.ids) >= MAX_JOBS

        def path(following: _Search) -> str:
            return entity_path(key, tenant=tenant, job=job_id, search=_encoded(following))

        goes_on = (search.cursor and not is_full) or not search.timers.complete
        return self._templating.page(
            session,
            "entity.html",
            key=key,
            tenant=tenant,
            chosen=job_id,
            is_near=is_near,
            has_more_open=len(search.open_ids) >= MAX_OPEN_JOBS,
            layout=layout_timeline(told, timers),
            results=await self._service.results([each.job.id for each in told if each.story.requests], session.role),
            totals=format_totals(told),
            highlights=highlights(told, {each.id: each.behind for each in holding}, BEHIND_CAP),
            searched_back_to=await _reached(entity, search),
            timer_search=search.timers,
            max_timers=MAX_TIMERS,
            further=path(search) if goes_on else None,
            earlier=path(replace(search, ids=[])) if search.cursor and is_full else None,
        )

    async def _continued(
        self, entity: EntityReader, filters: dict[str, str], before: _Search | None, session: Session
    ) -> _Search:
        """Returns the search after this request."""
        steps = _STEPS if before else 1
        search = before or _Search([], None, TimerSearch(), [])
        timers = await entity.search_timers(search.timers, max_batches=steps)
        if before and (before.cursor is None or len(before.ids) >= MAX_JOBS):
            return replace(before, timers=timers)
        after, most = get_cursor({"cursor": search.cursor or ""}), MAX_JOBS - len(search.ids)
        page = await self._service.jobs(filters, session.role, cursor=after, limit=most, max_batches=steps)
        page = await self._service.add_open_jobs(page, filters)
        ids = [*search.ids, *(each.id for each in page.jobs)]
        return _Search(ids, page.cursor, timers, [each.id for each in page.open_jobs])


async def _reached(entity: EntityReader, search: _Search) -> datetime | None:
    """Returns how far back the search for jobs has looked; None if it has ended."""
    after = get_cursor({"cursor": search.cursor or ""})
    return await entity.inserted_at(after.position.id) if after else None


def _encoded(search: _Search) -> str:
    return base64.urlsafe_b64encode(_SEARCH.dump_json(search)).decode().rstrip("=")


def _decoded(given: str) -> _Search:
    refusal = HTTPException(400, "search: this does not continue a search; open the entity's page without it")
    try:
        search = _SEARCH.validate_json(base64.urlsafe_b64decode(given + "=" * (-len(given) % 4)))
    except ValueError:
        raise refusal from None
    keys = [*search.timers.found, search.timers.after or ()]
    if len(search.timers.found) > MAX_TIMERS or any("\0" in part for key in keys for part in key):
        raise refusal
    return search
