"""Where a path names its database: after /v1 in the API, and after the dashboard's own path for a page."""

import re
from collections.abc import Iterable

from starlette.routing import Route

#: The path parameter.
DATABASE_PARAM = "database"
_API = re.compile(r"(/api)?/v1(?=/)")


def database_path(path: str, name: str) -> str:
    """Returns a path below the dashboard's or the API's own for this database. The name "" changes nothing."""
    at = found.end() if (found := _API.match(path)) else 0
    return f"{path[:at]}/databases/{name}{path[at:]}" if name else path


def per_database_routes(routes: Iterable[Route]) -> list[Route]:
    """Returns routes with the same handlers, whose paths name a database."""
    return [
        Route(database_path(each.path, f"{{{DATABASE_PARAM}}}"), each.endpoint, methods=each.methods) for each in routes
    ]
