"""Dashboard pages and API routes for replays, which send already delivered jobs again."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any
from urllib.parse import urlencode

from pydantic import Field, model_validator
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.engine.resend import choice
from relay.model.delivery import MAX_ID
from relay.operator.jobs.selection import Selection, pin_range
from relay.operator.replay.obstacles import find_obstacles
from relay.operator.replay.replays import DEFAULT_RATE_PER_S, LIST_LIMIT, PartialCount, Plan, Replay
from relay.text.times import TimeRange
from relay.web.admin import inputs
from relay.web.admin.access import Session
from relay.web.admin.bulk_links import with_absolute_times
from relay.web.admin.current import DatabaseHandlers
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.inputs import DIGITS, TOPIC, By, DryRun, Input, Omissible, PositiveBigint, Text, Why, schema_doc
from relay.web.admin.operation import Caller, InlineSchema, get, post
from relay.web.admin.params import get_filters, get_text, parse_int, parse_selection
from relay.web.admin.templating import Pages, Templating
from relay.web.admin.unknown_params import reject_unknown

_FILTERS = ("destination", "topic", "entity", "since", "until")
_PARAMETERS = (*_FILTERS, "limit", "rate")
_MAX_RATE_PER_S = 100_000


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = ReplayPages(guard, templating)
    return [
        guard.get("/replays", pages.list),
        guard.get("/replays/new", pages.preview, "admin", (*_PARAMETERS, "after"), form=pages.list),
        guard.post("/replays", pages.start, form=pages.list),
        guard.get("/replays/{id}/stop", pages.preview_stop, "admin"),
        guard.post("/replays/{id}/stop", pages.stop, form=pages.preview_stop),
    ]


def _parse_replay_selection(params: Mapping[str, str], limit: int | None) -> Selection:
    filters = get_filters(params, _FILTERS)
    if "destination" not in filters:
        raise HTTPException(400, "destination is required: its delivered jobs are sent again")
    return replace(parse_selection(filters), limit=limit)


def _parse_form(params: Mapping[str, str]) -> tuple[Selection, int]:
    """Returns the jobs that a form selects, and the rate per second."""
    numbers = get_filters(params, ("limit", "rate"))
    limit = parse_int(numbers["limit"], "limit") if "limit" in numbers else None
    return _parse_replay_selection(params, limit), parse_int(
        numbers.get("rate", f"{DEFAULT_RATE_PER_S:.0f}"), "rate", _MAX_RATE_PER_S
    )


def _parse_partial_count(params: Mapping[str, str]) -> PartialCount | None:
    """Parses the parameter `after`, which carries the running total of a job count that spans several requests."""
    if (value := get_text(params, "after")) is None:
        return None
    jobs, _, up_to = value.partition(":")
    try:
        counted = min(max(0, int(jobs)), MAX_ID)
        return PartialCount(counted, min(datetime.fromisoformat(up_to), datetime.now(UTC) + timedelta(days=1)))
    except ValueError, TypeError:
        raise HTTPException(400, "after: not a value from a link of this page") from None


class _ReplayBody(Input):
    rejected_fields = inputs.SELECTION_FIELDS

    destination: Text
    topic: Annotated[Text, TOPIC] = ""
    entity: Text = ""
    """An entity key."""
    since: Text = ""
    """Delivered since: ISO 8601, or an age such as 2h."""
    until: Text = ""
    """Delivered at or before this time. A date includes its day."""
    limit: Omissible[PositiveBigint] = None
    """At most this many jobs, the oldest deliveries first."""
    rate: Annotated[int, Field(ge=1, le=_MAX_RATE_PER_S), DIGITS] = round(DEFAULT_RATE_PER_S)
    """Jobs per second."""
    dry_run: DryRun = False
    why: Why = ""
    by: By = ""
    with_later: bool = False
    """Also send the entities' later jobs that are outside `topic`, `until` or `limit`."""
    force: bool = False
    """Send exactly the selected jobs, even if old data then arrives last."""

    @model_validator(mode="before")
    @classmethod
    def _strip_numbers(cls, data: dict[str, Any]) -> dict[str, Any]:
        """Strips numbers sent as strings, and treats an empty string as omitted, as the dashboard form does."""
        texts = {name: data[name].strip() for name in ("limit", "rate") if isinstance(data.get(name), str)}
        return {name: value for name, value in (data | texts).items() if texts.get(name) != ""}


class _StopBody(inputs.ChangeBody):
    force: bool = False
    """Also stop the entities that have begun, which may keep old data."""


@dataclass(frozen=True)
class _Replays(InlineSchema):
    replays: list[Replay]
    more: Annotated[bool, schema_doc("The list has stopped at 100 replays, so there may be older ones.")]


@dataclass(frozen=True)
class _Started(InlineSchema):
    plan: Plan
    replay: Annotated[Replay | None, schema_doc("Null in a dry run.")]


class ReplayApi(DatabaseHandlers):
    """The API's routes for replays."""

    @get("/v1/replays", "replays")
    async def newest(self) -> _Replays:
        """The newest 100 replays and their progress, newest first."""
        replays = await self._service.replays().list()
        return _Replays(replays, more=len(replays) == LIST_LIMIT)

    @post("/v1/replays", "replay")
    async def start(self, body: _ReplayBody, caller: Caller) -> _Started:
        """Send delivered jobs of a destination again, in the order of each entity.

        Counts the jobs first, which takes a few seconds for each 100,000 finished jobs in the time range. The replicas
        then send them, each followed by its entity's later jobs. If the plan has `needs_choice`, the request fails
        without `with_later` or `force`.
        """
        choice.reject_both(with_later=body.with_later, force=body.force)
        selection = _parse_replay_selection(vars(body), body.limit)
        replays = self._service.replays(caller.actor)
        plan = await replays.plan(selection, force=body.force)
        if body.dry_run:
            return _Started(plan, None)
        started = await replays.start(
            plan, selection, rate_per_s=body.rate, why=caller.why, with_later=body.with_later, force=body.force
        )
        return _Started(plan, started)

    @get("/v1/replays/{id}", "replay_progress")
    async def show(self, parameters: inputs.IdParams) -> Replay:
        """One replay and its progress."""
        return await self._service.replays().show(parameters.id)

    @post("/v1/replays/{id}/stop", "stop_replay")
    async def stop(self, parameters: inputs.IdParams, body: _StopBody, caller: Caller) -> Replay:
        """Stop a replay; the entities that have begun finish, and the other jobs get back the status done."""
        replays = self._service.replays(caller.actor)
        return await replays.stop(parameters.id, why=caller.why, force=body.force, dry_run=body.dry_run)


class ReplayPages(Pages):
    """The dashboard's pages for replays."""

    async def list(self, _: Request, session: Session) -> Response:
        """Shows the newest replays, and a form for a new one."""
        replays = await self._service.replays().list()
        names = await self._service.destination_names()
        return self._templating.page(
            session, "replays.html", replays=replays, names=names, rate=DEFAULT_RATE_PER_S, listed=LIST_LIMIT
        )

    async def preview(self, request: Request, session: Session) -> Response:
        """Previews a replay, with a confirmation form. Counting a long time range takes several requests."""
        query, replays = request.query_params, self._service.replays()
        reject_unknown(query, (*_PARAMETERS, "after"))
        (selection, rate), previous = _parse_form(query), _parse_partial_count(query)
        # With an entity or a limit, `count_partial` usually reads too few jobs for the check to pay off.
        if not (previous or selection.entity_key or selection.limit) and await replays.is_range_small(selection):
            return self._render_plan(session, await replays.plan(selection), query)
        # Fix the time range now, so that neither the rest of the count nor the replay includes jobs delivered from now
        # on.
        pinned = await pin_range(self._service.database, selection)
        part, is_complete = await replays.count_partial(pinned, previous)
        if is_complete and previous is None:
            return self._render_plan(session, await replays.plan(selection), query)
        form_values = with_absolute_times(get_filters(query, (*_FILTERS, "limit")), pinned.time_range(part.up_to))
        next_params = {**form_values, "rate": rate, "after": f"{part.jobs}:{part.up_to.isoformat()}"}
        next_query = None if is_complete else urlencode(next_params)
        obstacles = await find_obstacles(self._service.database, str(selection.destination))
        return self._templating.page(
            session,
            "replay_part.html",
            part=part,
            next_query=next_query,
            rate=rate,
            given=form_values,
            obstacles=obstacles,
        )

    def _render_plan(self, session: Session, plan: Plan, params: Mapping[str, str]) -> Response:
        # The form submits the range of the counted jobs, so it cannot replay jobs that are delivered after the preview.
        form_values = with_absolute_times(
            get_filters(params, (*_FILTERS, "limit")), TimeRange(plan.first_at, plan.last_at)
        )
        return self._templating.page(session, "replay.html", plan=plan, rate=_parse_form(params)[1], given=form_values)

    async def start(self, request: Request, session: Session) -> Response:
        """Starts a previewed replay.

        If counting the jobs took several requests, the preview did not count the later and the skipped jobs. If there
        are any that need the user's consent, this shows the full plan and asks again.
        """
        form = submitted_fields(request)
        selection, rate = _parse_form(form)
        replays = self._service.replays(session.actor)
        force, with_later = bool(form.get("force")), bool(form.get("with_later"))
        plan = await replays.plan(selection, force=force)
        if (plan.needs_choice or plan.skipped) and not with_later:
            return self._render_plan(session, plan, form)
        await replays.start(
            plan, selection, rate_per_s=rate, why=form.get("why") or None, with_later=with_later, force=force
        )
        return self._guard.redirect("/replays")

    async def preview_stop(self, request: Request, session: Session) -> Response:
        """Shows the effect of stopping the replay, with a confirmation form."""
        replay_id = parse_int(request.path_params["id"], "id")
        replays = self._service.replays()
        # A replay that is already stopping can only be forced to stop.
        force = (await replays.show(replay_id)).stopped_at is not None
        replay = await replays.stop(replay_id, why=None, force=force, dry_run=True)
        return self._templating.page(session, "replay_stop.html", replay=replay)

    async def stop(self, request: Request, session: Session) -> Response:
        """Stops a replay."""
        form = submitted_fields(request)
        replay_id = parse_int(request.path_params["id"], "id")
        await self._service.replays(session.actor).stop(
            replay_id, why=form.get("why") or None, force=bool(form.get("force"))
        )
        return self._guard.redirect("/replays")
