"""The "Retry now" button of a destination, which combines `relay job retry` and `relay resume --now`."""

from urllib.parse import quote

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.operator.status.snapshot import DestinationStatus
from relay.web.admin.access import Session
from relay.web.admin.bulk_actions import parse_ids
from relay.web.admin.bulk_search import BulkSearch
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.params import get_text
from relay.web.admin.templating import Pages, Templating
from relay.web.admin.unknown_params import reject_unknown


def page_routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the page, below /admin."""
    pages = SendNowPages(guard, templating)
    return [
        guard.get("/destinations/{name}/send", pages.preview, "admin", ("topic",)),
        guard.post("/destinations/{name}/send", pages.send, ("topic",), form=pages.preview),
    ]


class SendNowPages(Pages):
    """Retries a destination's jobs now, whether they wait for retry backoff, a circuit breaker or Retry-After."""

    async def preview(self, request: Request, session: Session) -> Response:
        """Shows the jobs that would be retried, with a confirmation form."""
        reject_unknown(request.query_params, ("topic",))
        name, topic = request.path_params["name"], get_text(request.query_params, "topic")
        status = await self._status(name)
        found = await self._search(name, topic).find({})
        ids, more = found.first_allowed, found.is_partial or found.first_allowed != found.allowed
        report = await self._service.run_bulk_action("retry", ids, actor=session.actor, dry_run=True)
        return self._templating.page(
            session, "send.html", destination=status, topic=topic, report=report, ids=ids, more=more
        )

    async def send(self, request: Request, session: Session) -> Response:
        """Makes the previewed jobs due, and ends the destination's circuit breaker and Retry-After delays.

        Raises HTTPException 409 if the destination is paused.
        """
        form = submitted_fields(request)
        name, topic, why = request.path_params["name"], get_text(form, "topic"), form.get("why") or None
        status = await self._status(name)
        if status.paused_why is not None:
            raise HTTPException(409, f"{name} is paused ({status.paused_why}); resume it first")
        registry = await self._service.registry(name, actor=session.actor)
        ids, more = parse_ids([text for text in form.get("ids", "").split(",") if text]), form.get("more") == "1"
        reset_attempts = form.get("reset_attempts") == "1"
        report = await self._service.run_bulk_action(
            "retry", ids, actor=session.actor, why=why, reset_attempts=reset_attempts, explain_waits=False
        )
        await registry.end_waits(name, why=why, sends_retry=False)
        if more or report.refused:
            rest = await self._search(name, topic).count_remaining({})
            return self._templating.page(
                session, "send.html", destination=status, topic=topic, report=report, rest=rest
            )
        return self._guard.redirect(f"/destinations/{quote(name, safe='')}")

    def _search(self, name: str, topic: str | None) -> BulkSearch:
        return BulkSearch(self._service, "retry", {"destination": name, **({"topic": topic} if topic else {})})

    async def _status(self, name: str) -> DestinationStatus:
        for view in (await self._service.overview()).destinations:
            if view.status.name == name:
                return view.status
        raise HTTPException(404, f"there is no destination {name}, and no unfinished job for it")
