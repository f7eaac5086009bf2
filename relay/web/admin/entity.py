"""The entity page: a timeline of one entity's jobs at all destinations, and the entity's timers."""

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
from relay.web.admin.due_retries import load_due_retry_buttons
from relay.web.admin.guard import Guard
from relay.web.admin.links import entity_path
from relay.web.admin.params import get_cursor, get_filters, get_text, parse_int
from relay.web.admin.templating import Pages, Templating
from relay.web.admin.timeline_layout import layout_timeline

#: The page shows at most this many of the entity's newest jobs, plus any older unfinished or dead jobs.
MAX_JOBS = 300
# Batches scanned per request when the user continues a search. The first request scans only one, to load quickly.
_STEPS = 20

_Id = Annotated[int, Field(ge=1, le=MAX_ID)]


@dataclass(frozen=True, slots=True)
class _SearchState:
    """The progress of the searches for jobs and timers. It is serialized into the link that continues them."""

    ids: Annotated[list[_Id], Field(max_length=MAX_JOBS)]
    #: The pagination cursor of the job search, or None if that search is complete.
    cursor: str | None
    timers: TimerSearch
    #: The ids of old unfinished and dead jobs that the job search, which goes from newest to oldest, has not reached.
    open_ids: Annotated[list[_Id], Field(max_length=MAX_OPEN_JOBS)]


_SEARCH_ADAPTER = TypeAdapter(_SearchState)


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the route of the page, below /admin."""
    return [guard.get("/entity", EntityPage(guard, templating).show, query=("key", "tenant", "job", "search"))]


class EntityPage(Pages):
    """The entity page. With `?job=ID`, it also shows that job and the jobs around it, even if they are very old."""

    async def show(self, request: Request, session: Session) -> Response:
        """Shows the entity's timeline, both as a chart and as a table."""
        query = request.query_params
        # Do not use `get_text`, which strips whitespace: an entity key may begin or end with a space.
        if not (key := query.get("key")) or "\0" in key:
            raise HTTPException(400, "key: give an entity key, without a NUL character")
        tenant, encoded = get_text(query, "tenant"), get_text(query, "search")
        job_id = parse_int(query["job"], "job") if "job" in query else None
        entity = EntityReader(self._service.database, key, tenant)
        filters = {"entity": key, **get_filters(query, ("tenant",))}
        search = await self._advance_search(entity, filters, _decode_search(encoded) if encoded else None, session)
        ids = {*search.ids, *search.open_ids}
        needs_nearby_jobs = job_id is not None and job_id not in ids
        timelines = await entity.timelines(
            [*ids, *(await entity.nearby_ids(job_id) if job_id and needs_nearby_jobs else ())]
        )
        timers = await entity.timers(search.timers.found)
        lane_holders = await self._service.summaries(
            [timeline.job.id for timeline in find_delay_causes(timelines) if timeline.job.holds_lane]
        )
        is_full = len(search.ids) >= MAX_JOBS

        def path(state: _SearchState) -> str:
            return entity_path(key, tenant=tenant, job=job_id, search=_encode_search(state))

        can_continue = (search.cursor and not is_full) or not search.timers.complete
        return self._templating.page(
            session,
            "entity.html",
            key=key,
            tenant=tenant,
            chosen=job_id,
            is_near=needs_nearby_jobs,
            has_more_open=len(search.open_ids) >= MAX_OPEN_JOBS,
            layout=layout_timeline(timelines, timers),
            results=await self._service.results(
                [timeline.job.id for timeline in timelines if timeline.story.requests], session.role
            ),
            due_retries=await load_due_retry_buttons(self._service.database, [timeline.job for timeline in timelines]),
            totals=format_totals(timelines),
            highlights=highlights(timelines, {holder.id: holder.behind for holder in lane_holders}, BEHIND_CAP),
            searched_back_to=await _searched_back_to(entity, search),
            timer_search=search.timers,
            max_timers=MAX_TIMERS,
            further=path(search) if can_continue else None,
            earlier=path(replace(search, ids=[])) if search.cursor and is_full else None,
        )

    async def _advance_search(
        self, entity: EntityReader, filters: dict[str, str], previous: _SearchState | None, session: Session
    ) -> _SearchState:
        """Scans more batches of jobs and timers, starting from `previous` if given, and returns the new state."""
        max_batches = _STEPS if previous else 1
        search = previous or _SearchState([], None, TimerSearch(), [])
        timers = await entity.search_timers(search.timers, max_batches=max_batches)
        if previous and (previous.cursor is None or len(previous.ids) >= MAX_JOBS):
            return replace(previous, timers=timers)
        after, limit = get_cursor({"cursor": search.cursor or ""}), MAX_JOBS - len(search.ids)
        page = await self._service.jobs(filters, session.role, cursor=after, limit=limit, max_batches=max_batches)
        page = await self._service.add_open_jobs(page, filters)
        ids = [*search.ids, *(job.id for job in page.jobs)]
        return _SearchState(ids, page.cursor, timers, [job.id for job in page.open_jobs])


async def _searched_back_to(entity: EntityReader, search: _SearchState) -> datetime | None:
    """Returns the insertion time that the backward job search has reached, or None if the search is complete."""
    after = get_cursor({"cursor": search.cursor or ""})
    return await entity.inserted_at(after.position.id) if after else None


def _encode_search(search: _SearchState) -> str:
    return base64.urlsafe_b64encode(_SEARCH_ADAPTER.dump_json(search)).decode().rstrip("=")


def _decode_search(encoded: str) -> _SearchState:
    error = HTTPException(400, "search: this does not continue a search; open the entity's page without it")
    try:
        search = _SEARCH_ADAPTER.validate_json(base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4)))
    except ValueError:
        raise error from None
    keys = [*search.timers.found, search.timers.after or ()]
    if len(search.timers.found) > MAX_TIMERS or any("\0" in part for key in keys for part in key):
        raise error
    return search
