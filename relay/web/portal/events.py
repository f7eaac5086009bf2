"""The portal pages that list, retry, resend and skip events. "Event" is the portal's term for an endpoint's job."""

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from starlette.exceptions import HTTPException
from starlette.responses import Response

from relay.database.connection.pool import Database
from relay.errors import NotFoundError
from relay.model.timeline import DeliveryHistory
from relay.operator.endpoints import catalog, filtered_jobs, history, resending, retrying, viewing, waiting
from relay.operator.endpoints.resend_choice import LaterJobsError
from relay.operator.timeline.loader import load_records
from relay.operator.timeline.requests import count_pruned_requests, number_requests
from relay.web.portal.guard import PageRoute
from relay.web.portal.messages import STATUSES
from relay.web.portal.pages import Pages, conflict_on_error, parse_time_field, parse_until
from relay.web.portal.request import PortalRequest

_FILTERS = ("endpoint", "topic", "entity", "key", "since", "until", "status")
_PAGE_SIZE = 25


async def _load_request_timeline(database: Database, job_id: int) -> DeliveryHistory:
    """Returns a job's timeline without its waiting periods, which would expose operator notes and other jobs' ids."""
    records = await load_records(database, [job_id])
    if not records:
        return DeliveryHistory()
    requests = number_requests(records[0])
    return DeliveryHistory(requests=requests, forgotten_requests=count_pruned_requests(records[0], requests))


class EventPages(Pages):
    """The event pages. Job ids appear in pages and URLs only in encrypted form; see `PortalKeys.encrypt_text`."""

    def pages(self) -> list[PageRoute]:
        return [
            PageRoute("GET", "/events", self._list, form=self._list_page),
            PageRoute("GET", "/events/{event}", self._show),
            PageRoute("POST", "/events/{event}/resend", self._resend),
            PageRoute("POST", "/events/{event}/retry", self._retry),
            PageRoute("GET", "/events/{event}/skip", self._confirm_skip, requires_write=True),
            PageRoute("POST", "/events/{event}/skip", self._skip),
            PageRoute("POST", "/endpoints/{endpoint}/retry", self._retry_endpoint),
            PageRoute("GET", "/endpoints/{endpoint}/resend", self._resend_form, requires_write=True),
            PageRoute("POST", "/endpoints/{endpoint}/resend", self._resend_failed, form=self._resend_form),
        ]

    async def _list(self, request: PortalRequest) -> Response:
        job_filter = history.JobFilter(
            endpoint=request.field("endpoint") or None,
            topic=request.field("topic") or None,
            entity_key=request.field("entity") or None,
            idempotency_key=request.field("key") or None,
            status=STATUSES.get(request.field("status")),
            since=parse_time_field(request, "since"),
            until=parse_until(request),
        )
        page = await history.list_jobs(self.scope(request), job_filter, limit=_PAGE_SIZE, cursor=self.cursor(request))
        if job_filter.status != "dead" or request.field("after"):
            return await self._list_page(request, page)
        # During an outage, no event has run out of attempts yet, but customers look for the failures here.
        pending = replace(job_filter, status="pending")
        retrying = await history.list_jobs(self.scope(request), pending, limit=_PAGE_SIZE, retrying=True)
        return await self._list_page(request, page, retrying)

    async def _list_page(
        self,
        request: PortalRequest,
        page: history.EndpointJobPage | None = None,
        retrying: history.EndpointJobPage | None = None,
    ) -> Response:
        return self.templating.page(
            request,
            "events.html",
            jobs=page and page.jobs,
            retrying=retrying,
            open_jobs=page and page.open_jobs,
            after=page and page.cursor and self.keys.encrypt_text(request.tenant_key, page.cursor),
            query={name: request.field(name) for name in _FILTERS},
            endpoints={endpoint.name: endpoint for endpoint in await self.endpoints(request)},
            topics=[topic.name for topic in await catalog.list_topics(request.pool)],
        )

    def _job_id(self, request: PortalRequest) -> int:
        return int(self.reveal(request, request.path_params["event"]))

    async def _show(self, request: PortalRequest) -> Response:
        scope = self.scope(request)
        # A response can echo any part of the URL or of a header, including parts that are too short to redact.
        details = await history.show_job(scope, self._job_id(request), with_responses=not request.session.read_only)
        try:
            endpoint = await viewing.show(scope, details.job.endpoint, with_url=not request.session.read_only)
        except NotFoundError:
            endpoint = None
        lane_front = await waiting.first_jobs_in_lane(scope, details.job)
        return self.templating.page(
            request,
            "event.html",
            details=details,
            job=details.job,
            story=await _load_request_timeline(scope.database, details.job.id),
            endpoint=endpoint,
            waits=await retrying.find_waits(scope, details.job.endpoint),
            lane_front=lane_front,
            in_backoff=bool(await retrying.ids_in_backoff(scope.database, lane_front[:1] or [details.job])),
        )

    async def _resend(self, request: PortalRequest) -> Response:
        scope, job_id = self.scope(request), self._job_id(request)
        with_later, force = bool(request.field("with_later")), bool(request.field("force"))
        try:
            with conflict_on_error("This event is already queued, or your endpoint can no longer receive it."):
                await resending.resend(scope, job_id, with_later=with_later, force=force)
        except (LaterJobsError, resending.OvertakenError) as error:
            later_jobs = error.later_jobs if isinstance(error, LaterJobsError) else 0
            template = "resend_later.html" if later_jobs else "resend_overtaken.html"
            job = await history.find_job(scope, job_id)
            return self.templating.page(request, template, 409, job=job, later_jobs=later_jobs)
        return request.redirect(f"/events/{request.path_params['event']}", done="resent")

    async def _retry(self, request: PortalRequest) -> Response:
        with conflict_on_error("This event is no longer waiting for a retry. Reopen it to see its status."):
            await retrying.retry_job(self.scope(request), self._job_id(request))
        return request.redirect(f"/events/{request.path_params['event']}", done="retried")

    async def _retry_endpoint(self, request: PortalRequest) -> Response:
        name = request.path_params["endpoint"]
        with conflict_on_error("Deliveries to this endpoint are suspended. Reopen it to see why."):
            retried = await retrying.retry_endpoint(self.scope(request), name)
        expedited = retried.retried or retried.more or retried.probe
        return request.redirect(f"/endpoints/{name}", done="retried" if expedited else "due")

    async def _confirm_skip(self, request: PortalRequest) -> Response:
        job = await history.find_job(self.scope(request), self._job_id(request))
        return self.templating.page(request, "skip.html", job=job)

    async def _skip(self, request: PortalRequest) -> Response:
        with conflict_on_error(
            "This event is being sent, or no longer blocks later events. Reopen it to see its status."
        ):
            await resending.skip(self.scope(request), self._job_id(request))
        return request.redirect(f"/events/{request.path_params['event']}", done="skipped")

    async def _resend_form(self, request: PortalRequest, result: resending.Resent | None = None) -> Response:
        yesterday = request.session.now - timedelta(days=1)
        earliest_dead_at = await resending.earliest_dead_at(self.scope(request), (await self.endpoint(request)).name)
        since = min(earliest_dead_at or yesterday, yesterday).astimezone(UTC)
        return await self._resend_page(request, f"{since:%Y-%m-%dT%H:%M}", result)

    async def _resend_failed(self, request: PortalRequest) -> Response:
        name, filtered = request.path_params["endpoint"], request.field("filtered")
        since = datetime.fromtimestamp(0, UTC) if filtered else parse_time_field(request, "since")
        if since is None:
            raise HTTPException(400, "Enter a start time for the failed events to resend.")
        resend = filtered_jobs.resend_filtered if filtered else resending.resend_dead
        force = bool(request.field("force"))
        with conflict_on_error("The events could not be resent. Try again."):
            result = await resend(self.scope(request), name, since=since, cursor=self.cursor(request), force=force)
        # The form carries the count of earlier batches, so that the last page still offers to send their events.
        skipped_before = int(count) if re.fullmatch("[0-9]{1,9}", count := request.field("skipped")) else 0
        result = replace(result, skipped=result.skipped + skipped_before)
        if filtered:
            return await self._resend_form(request, result)
        return await self._resend_page(request, request.field("since"), result)

    async def _resend_page(self, request: PortalRequest, since: str, result: resending.Resent | None) -> Response:
        endpoint = await self.endpoint(request)
        return self.templating.page(
            request,
            "resend.html",
            continue_url=await self.unfinished_resend_url(request, endpoint),
            endpoint=endpoint,
            waits=await retrying.find_waits(self.scope(request), endpoint.name),
            since=since,
            result=result,
            after=result and result.cursor and self.keys.encrypt_text(request.tenant_key, result.cursor),
        )
