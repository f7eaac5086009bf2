"""The portal page that stops resending an endpoint's delivered events, or dismisses an unfinished resend."""

from starlette.responses import Response

from relay.operator.endpoints import resending_delivered
from relay.operator.endpoints.resend_position import clear_position
from relay.operator.endpoints.resend_stop import stop_all
from relay.web.portal.guard import PageRoute
from relay.web.portal.pages import Pages, conflict_on_error
from relay.web.portal.request import PortalRequest

_PATH = "/endpoints/{endpoint}/resend/stop"


class StopResendPages(Pages):
    """The confirmation and the result. If a stop reaches its batch limit, the result offers to continue."""

    def pages(self) -> list[PageRoute]:
        return [PageRoute("GET", _PATH, self._confirm, requires_write=True), PageRoute("POST", _PATH, self._stop)]

    async def _confirm(self, request: PortalRequest) -> Response:
        # The page shows no count, which can require a scan of all the tenant's jobs.
        return self.templating.page(request, "resend_stop.html", endpoint=await self.endpoint(request), result=None)

    async def _stop(self, request: PortalRequest) -> Response:
        scope, name = self.scope(request), request.path_params["endpoint"]
        if request.field("dismiss"):
            await clear_position(scope, (await self.endpoint(request)).name)
            return request.redirect(f"/endpoints/{name}/resend", done="dismissed")
        cursor, force = self.cursor(request), bool(request.field("force"))
        with conflict_on_error("The resend could not be stopped completely. Try again."):
            result = await stop_all(scope, name, cursor, force=force, max_batches=resending_delivered.MAX_BATCHES)
        after = result.cursor and self.keys.encrypt_text(request.tenant_key, result.cursor)
        endpoint = await self.endpoint(request)
        return self.templating.page(request, "resend_stop.html", endpoint=endpoint, result=result, after=after)
