"""Renders the portal's Jinja templates, with autoescaping."""

from typing import Any

from starlette.responses import HTMLResponse

from relay.config.portal_keys import PortalKeys
from relay.model.portal import Appearance, PortalPolicy
from relay.operator.endpoints.history import EndpointJob
from relay.operator.endpoints.viewing import COUNT_CAP
from relay.operator.endpoints.waiting import BLOCKED_JOBS_CAP
from relay.web.portal import messages
from relay.web.portal.request import PortalRequest
from relay.web.ui.environment import environment
from relay.web.ui.submission import CURRENT_SUBMISSION, is_result

_TITLES = {
    403: "Not allowed",
    404: "Not found",
    409: "Nothing was changed",
    429: "Too many requests",
    500: "Something went wrong",
    503: "Not available right now",
}


class Templating:
    """Renders portal pages. Every template can use `portal` (the settings) and `messages` (customer-facing text)."""

    def __init__(self, policy: PortalPolicy, keys: PortalKeys) -> None:
        def event_url(request: PortalRequest, job: EndpointJob, action: str = "") -> str:
            return request.url(f"/events/{keys.encrypt_text(request.tenant_key, str(job.id))}{action}")

        self._templates = environment("relay.web.portal")
        self._templates.globals.update(
            base=policy.base,
            portal=policy,
            messages=messages,
            event_url=event_url,
            count_cap=COUNT_CAP,
            behind_cap=BLOCKED_JOBS_CAP,
        )

    def page(self, request: PortalRequest | None, template: str, status: int = 200, **values: Any) -> HTMLResponse:
        """Renders a page. Templates use `may_change` to hide editing controls from read-only sessions."""
        may_change = request is not None and not request.session.read_only
        values.setdefault("appearance", request.appearance if request else Appearance())
        values["result_url"] = request.url("/result") if request and is_result(status) else None
        return HTMLResponse(
            self._templates.get_template(template).render(request=request, may_change=may_change, **values), status
        )

    def error(
        self, request: PortalRequest | None, status: int, message: str, appearance: Appearance, home: str
    ) -> HTMLResponse:
        """Returns an error page. `home` is the path of the session's first page."""
        if status == 404:
            message = "This page does not exist. The endpoint may have been deleted, or the event may be too old."
        title = _TITLES.get(status, "Invalid request")
        return self.page(
            request,
            "error.html",
            status,
            title=title,
            message=message,
            appearance=appearance,
            submission=CURRENT_SUBMISSION.get(),
            code=status,
            home=home,
        )

    async def show_result(self, request: PortalRequest) -> HTMLResponse:
        """Shows the page on which the browser restores the result of a form."""
        return self.page(request, "ui/result.html")
