"""The dashboard's pages for tenants' endpoints. They never show secrets, and show only the origin of a URL."""

from functools import partial
from typing import Literal
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.operator.endpoints import administration, viewing
from relay.web.admin.access import Session
from relay.web.admin.audit_page import load_audit_page
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.params import get_filters
from relay.web.admin.templating import Pages, Templating
from relay.web.ui.stale_form import changed_since

Verb = Literal["disable", "enable"]
_FILTERS = ("search", "state")
_PAGE_SIZE = 50
_RECENT_JOBS = 8


def routes(guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of these pages, below /admin."""
    pages = EndpointPages(guard, templating)
    return [
        guard.get("/endpoints", pages.find, query=(*_FILTERS, "cursor")),
        guard.get("/endpoints/{name}", pages.endpoint),
        guard.get("/endpoints/{name}/disable", partial(pages.preview, "disable"), "admin"),
        guard.post(
            "/endpoints/{name}/disable", partial(pages.change, "disable"), form=partial(pages.preview, "disable")
        ),
        guard.get("/endpoints/{name}/enable", partial(pages.preview, "enable"), "admin"),
        guard.post("/endpoints/{name}/enable", partial(pages.change, "enable"), form=partial(pages.preview, "enable")),
        guard.get("/endpoints/{name}/portal", pages.preview_portal, "admin"),
        guard.post("/endpoints/{name}/portal", pages.open_portal, form=pages.preview_portal),
    ]


def _state(endpoint: viewing.Endpoint) -> dict[str, object]:
    return {"state": endpoint.state, "by": endpoint.state_by, "why": endpoint.state_why}


class EndpointPages(Pages):
    """The dashboard's pages about endpoints."""

    async def find(self, request: Request, session: Session) -> Response:
        """Shows one page of the endpoints that match the search and state filters."""
        filters = get_filters(request.query_params, _FILTERS)
        page = await administration.find(
            self._service.tenants.database,
            filters.get("search", ""),
            condition=filters.get("state"),
            exact=True,
            limit=_PAGE_SIZE,
            cursor=request.query_params.get("cursor") or None,
        )
        return self._templating.page(
            session,
            "endpoints.html",
            filters=filters,
            conditions=administration.CONDITIONS,
            endpoints=page.endpoints,
            next_query=page.cursor and urlencode({**filters, "cursor": page.cursor}),
        )

    async def endpoint(self, request: Request, session: Session) -> Response:
        """Shows an endpoint with its recent jobs, and the delivery status of all endpoints of the same tenant."""
        name = request.path_params["name"]
        scope = await self._service.tenants.owner_scope(name)
        filters = {"destination": name, "tenant": scope.tenant}
        recent = await self._service.jobs(filters, session.role, limit=_RECENT_JOBS)
        return self._templating.page(
            session,
            "endpoint.html",
            endpoint=await viewing.show(scope, name, with_url=False),
            tenant_endpoints=await viewing.list_endpoints(scope, with_url=False),
            cap=viewing.COUNT_CAP,
            recent=recent,
            results=await self._service.results([job.id for job in recent.jobs], session.role),
            has_portal=self._service.tenants.has_portal,
            operations=await load_audit_page(self._service.database, name),
        )

    async def preview(self, verb: Verb, request: Request, session: Session) -> Response:
        """Shows the effect of disabling or enabling the endpoint, with a confirmation form."""
        name = request.path_params["name"]
        endpoint = await viewing.show(await self._service.tenants.owner_scope(name), name, with_url=False)
        return self._templating.page(
            session, "endpoint_state.html", verb=verb, endpoint=endpoint, shown=_state(endpoint), cap=viewing.COUNT_CAP
        )

    async def change(self, verb: Verb, request: Request, session: Session) -> Response:
        """Disables or enables an endpoint."""
        name, form = request.path_params["name"], submitted_fields(request)
        scope = await self._service.tenants.owner_scope(name, session.actor, form.get("why") or None)
        if changed_since(form.get("shown", ""), _state(await viewing.show(scope, name, with_url=False))):
            raise HTTPException(409, "the endpoint's state changed after you opened this form; check it again")
        await (administration.disable if verb == "disable" else administration.enable)(scope, name)
        return self._guard.redirect(f"/endpoints/{name}")

    async def preview_portal(self, request: Request, session: Session) -> Response:
        """Shows the form that opens the portal of an endpoint's tenant."""
        name = request.path_params["name"]
        tenant = await administration.find_tenant(self._service.tenants.database, name)
        return self._templating.page(session, "endpoint_portal.html", name=name, tenant=tenant, link=None)

    async def open_portal(self, request: Request, session: Session) -> Response:
        """Shows a link that opens the tenant's portal in read-only mode.

        A redirect would not work: the Content Security Policy (`form-action`) stops forms from leaving this origin.
        """
        name, form = request.path_params["name"], submitted_fields(request)
        tenants = self._service.tenants
        tenant = await administration.find_tenant(tenants.database, name)
        link = await tenants.portal.create_operator_link(tenant, name, actor=session.actor, why=form.get("why") or None)
        return self._templating.page(session, "endpoint_portal.html", name=name, tenant=tenant, link=link)
