"""The portal page that previews and resends a time range of an endpoint's delivered events."""

from datetime import UTC, timedelta

from starlette.exceptions import HTTPException
from starlette.responses import Response

from relay.errors import QuotaExceededError
from relay.operator.endpoints import catalog, quota, resending_delivered
from relay.operator.endpoints.resending_delivered import DeliveredRange
from relay.text.times import format_duration, parse_time
from relay.web.portal.guard import PageRoute
from relay.web.portal.pages import Pages, parse_time_field, parse_until
from relay.web.portal.request import PortalRequest

_PATH = "/endpoints/{endpoint}/resend/delivered"
_DEFAULT_AGE = timedelta(hours=6)


class ResendDeliveredPages(Pages):
    """The preview is also the confirmation form. If a resend stops early, the page previews the remaining events."""

    def pages(self) -> list[PageRoute]:
        return [PageRoute("GET", _PATH, self._preview, requires_write=True), PageRoute("POST", _PATH, self._resend)]

    async def _preview(self, request: PortalRequest) -> Response:
        return await self._page(request, None, None)

    async def _resend(self, request: PortalRequest) -> Response:
        if not request.field("since"):
            raise HTTPException(400, "Enter a start time for the delivered events to resend.")
        scope, name, selection = self.scope(request), request.path_params["endpoint"], _parse_range(request)
        resent, cursor = 0, self.cursor(request)
        for _ in range(resending_delivered.MAX_BATCHES):
            try:
                batch = await resending_delivered.resend_delivered(scope, name, selection, cursor)
            except QuotaExceededError:
                break  # an error page would lose the cursor, so this page reports the limit instead
            resent, cursor = resent + batch.resent, batch.cursor
            if cursor is None:
                return await self._page(request, resent, None, is_finished=True)
        return await self._page(request, resent, cursor)

    async def _page(
        self, request: PortalRequest, resent: int | None, cursor: str | None, *, is_finished: bool = False
    ) -> Response:
        scope, endpoint, selection = self.scope(request), await self.endpoint(request), _parse_range(request)
        preview = None if is_finished else await resending_delivered.preview(scope, endpoint.name, selection, cursor)
        remaining, resets_in_s = await quota.remaining_resends(scope)
        return self.templating.page(
            request,
            "resend_delivered.html",
            endpoint=endpoint,
            query={"since": _since_text(request), "until": request.field("until"), "topic": request.field("topic")},
            topics=[topic.name for topic in await catalog.list_topics(request.pool)],
            resent=resent,
            preview=preview,
            history_start=preview and await resending_delivered.history_start(scope, endpoint.name),
            remaining=remaining,
            resets_in=format_duration(resets_in_s),
            after=cursor and self.keys.encrypt_text(request.tenant_key, cursor),
        )


def _since_text(request: PortalRequest) -> str:
    return request.field("since") or f"{(request.session.now - _DEFAULT_AGE).astimezone(UTC):%Y-%m-%dT%H:%M}"


def _parse_range(request: PortalRequest) -> DeliveredRange:
    if (since := parse_time_field(request, "since")) is None:
        since = parse_time(_since_text(request))
    return DeliveredRange(since, parse_until(request), request.field("topic") or None)
