"""The portal pages that resend a time range of an endpoint's delivered events: range form, preview and result.

The preview has no editable fields, so the range that a customer confirms is always the range whose counts they saw.
"""

from dataclasses import dataclass, replace
from datetime import UTC, timedelta

from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException
from starlette.responses import Response

from relay.errors import QuotaExceededError
from relay.operator.endpoints import catalog, quota, resending_delivered, waiting
from relay.operator.endpoints.resend_position import load_revision, save_position
from relay.operator.endpoints.resending_delivered import DeliveredRange, Preview
from relay.text.times import parse_time
from relay.web.portal.guard import PageRoute
from relay.web.portal.pages import Pages, parse_time_field, parse_until
from relay.web.portal.request import PortalRequest

_PATH = "/endpoints/{endpoint}/resend/delivered"
_RANGE_FIELDS = ("since", "until", "topic")
_DEFAULT_AGE = timedelta(hours=6)


@dataclass(frozen=True, slots=True)
class _Confirmation:
    """What the customer sees before confirming.

    `revision` changes with every resend to the endpoint, and with every change of the endpoint.
    `remaining` is the tenant's remaining quota, which resets in `resets_in_s`.
    """

    preview: Preview
    revision: str
    remaining: int
    resets_in_s: float

    @property
    def warnings(self) -> list[str]:
        """The codes of the warnings that apply. Their texts are in resend_delivered.html."""
        return [warning.code for warning in self.preview.found.warnings]


class ResendDeliveredPages(Pages):
    """The preview is also the confirmation form. If a resend stops early, the page previews the remaining events."""

    def pages(self) -> list[PageRoute]:
        return [
            PageRoute("GET", _PATH, self._show, requires_write=True, form=self._range_form),
            PageRoute("POST", _PATH, self._resend),
        ]

    async def _show(self, request: PortalRequest) -> Response:
        if request.field("edit") or not any(map(request.field, _RANGE_FIELDS)):
            return await self._range_form(request)
        cursor = self.cursor(request)
        return await self._page(request, await self._load_confirmation(request, cursor), cursor)

    async def _range_form(self, request: PortalRequest) -> Response:
        endpoint = await self.endpoint(request)
        return self.templating.page(
            request,
            "resend_range.html",
            endpoint=endpoint,
            is_sending=await waiting.is_still_sending(self.scope(request), endpoint),
            query=_range_fields(request),
            topics=[topic.name for topic in await catalog.list_topics(request.pool)],
        )

    async def _resend(self, request: PortalRequest) -> Response:
        if not request.field("since"):
            raise HTTPException(400, "Enter a start time for the delivered events to resend.")
        scope, name, selection = self.scope(request), request.path_params["endpoint"], _parse_range(request)
        resent, skipped, cursor, is_finished = 0, 0, self.cursor(request), False
        current = await self._load_confirmation(request, cursor)
        if request.field("revision") != current.revision:
            return await self._page(request, current, cursor, outdated="changed")
        is_unconfirmed = current.preview.needs_choice and selection.is_undecided
        if is_unconfirmed or not set(current.warnings) <= set(request.field("warned").split()):
            return await self._page(request, current, cursor, outdated="new_warning")
        selection = replace(selection, with_later=not selection.force)
        for _ in range(resending_delivered.MAX_BATCHES):
            try:
                batch = await resending_delivered.resend_delivered(scope, name, selection, cursor)
            except QuotaExceededError:
                break  # an error page would lose the cursor, so this page reports the limit instead
            resent, skipped, cursor = resent + batch.resent, skipped + batch.skipped, batch.cursor
            if is_finished := cursor is None:
                break
        if cursor or request.field("after"):
            await save_position(scope, name, {**_range_fields(request), "force": request.field("force")}, cursor)
        confirmation = None if is_finished else await self._load_confirmation(request, cursor)
        return await self._page(request, confirmation, cursor, resent=resent, skipped=skipped)

    async def _load_confirmation(self, request: PortalRequest, cursor: str | None) -> _Confirmation:
        # `endpoint` checks that the name is the tenant's, which `load_revision` does not.
        scope, name, selection = self.scope(request), (await self.endpoint(request)).name, _parse_range(request)
        # Until the resend has begun, the page offers every choice.
        selection = replace(selection, with_later=False, force=selection.force and cursor is not None)
        preview = await resending_delivered.preview(scope, name, selection, cursor)
        # Read last, so that a second submission sees the first one even if both arrived before the scan above.
        revision = request.fingerprint(f"revision {await load_revision(scope, name)}")
        return _Confirmation(preview, revision, *await quota.remaining_resends(scope))

    async def _page(
        self,
        request: PortalRequest,
        confirmation: _Confirmation | None,
        cursor: str | None,
        *,
        resent: int | None = None,
        skipped: int = 0,
        outdated: str | None = None,
    ) -> Response:
        """Renders a preview, a result, or both. `outdated` is the reason why a submitted form resent nothing."""
        endpoint = await self.endpoint(request)
        return self.templating.page(
            request,
            "resend_delivered.html",
            409 if outdated else 200,
            endpoint=endpoint,
            is_sending=await waiting.is_still_sending(self.scope(request), endpoint),
            query=_range_fields(request),
            selection=_parse_range(request),
            confirmation=confirmation,
            resent=resent,
            skipped=skipped,
            outdated=outdated,
            after=cursor and self.keys.encrypt_text(request.tenant_key, cursor),
        )


def redirect_to_resend(request: PortalRequest, name: str, query: str) -> Response:
    """Returns to the range form or the preview whose query string is `query`."""
    fields = QueryParams(query)
    return request.redirect(_PATH.format(endpoint=name), **{key: fields.get(key) for key in (*_RANGE_FIELDS, "edit")})


def _range_fields(request: PortalRequest) -> dict[str, str]:
    return {name: request.field(name) for name in _RANGE_FIELDS} | {"since": _since_text(request)}


def _since_text(request: PortalRequest) -> str:
    return request.field("since") or f"{(request.session.now - _DEFAULT_AGE).astimezone(UTC):%Y-%m-%dT%H:%M}"


def _parse_range(request: PortalRequest) -> DeliveredRange:
    if (since := parse_time_field(request, "since")) is None:
        since = parse_time(_since_text(request))
    force = bool(request.field("force"))
    with_later = bool(request.field("with_later")) and not force
    return DeliveredRange(since, parse_until(request), request.field("topic") or None, with_later, force)
