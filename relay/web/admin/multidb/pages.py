"""Multi-database pages: the overview of all databases."""

from collections import Counter
from urllib.parse import urlencode

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.model.finding import REPLICA_CODES
from relay.web.admin.access import Session
from relay.web.admin.guard import Guard
from relay.web.admin.multidb import pauses
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.admin.multidb.summary import sum_by_destination, sum_totals
from relay.web.admin.params import get_filters, parse_int
from relay.web.admin.templating import Templating

_PAGE_SIZE = 50


def page_routes(services: DatabaseServices, guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = DatabasesPages(services, guard, templating)
    return [
        guard.get("/", pages.overview, query=("search", "page")),
        guard.get("/databases", pages.to_overview),
        *pauses.page_routes(services, guard, templating),
    ]


class DatabasesPages:
    """The dashboard's pages about all databases."""

    def __init__(self, services: DatabaseServices, guard: Guard, templating: Templating) -> None:
        self._services = services
        self._guard = guard
        self._templating = templating

    async def overview(self, request: Request, session: Session) -> Response:
        """Shows a page of matching databases, unhealthy ones first, and each destination's totals across databases."""
        filters = get_filters(request.query_params, ("search",))
        page = parse_int(request.query_params.get("page", "1"), "page")
        listed = await self._services.list_databases()
        matching = [database for database in listed.databases if filters.get("search", "").lower() in database.name]
        return self._templating.page(
            session,
            "databases.html",
            listed=listed,
            replica_codes=REPLICA_CODES,
            states=Counter(database.state for database in listed.databases),
            destinations=sum_by_destination(listed.databases),
            endpoints=[database.endpoints for database in listed.databases if database.endpoints],
            sum_totals=sum_totals,
            filters=filters,
            shown=matching[(page - 1) * _PAGE_SIZE : page * _PAGE_SIZE],
            matching=len(matching),
            previous=urlencode({**filters, "page": page - 1}) if page > 1 else None,
            next_query=urlencode({**filters, "page": page + 1}) if len(matching) > page * _PAGE_SIZE else None,
        )

    async def to_overview(self, _: Request, __: Session) -> Response:
        """Redirects /databases, which users reach by truncating a database's URL, to the overview."""
        return self._guard.redirect("/")
