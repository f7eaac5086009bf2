"""Builds per-database URL paths: `/v1/databases/NAME/...` for the API, and `/databases/NAME/...` for the dashboard."""

import re
from collections.abc import Iterable

from starlette.routing import Route

#: The name of the path parameter that contains the database name.
DATABASE_PARAM = "database"
_API_PREFIX = re.compile(r"(/api)?/v1(?=/)")


def database_path(path: str, name: str) -> str:
    """Inserts `/databases/NAME` into a relative dashboard or API path. An empty `name` leaves the path unchanged."""
    prefix_end = match.end() if (match := _API_PREFIX.match(path)) else 0
    return f"{path[:prefix_end]}/databases/{name}{path[prefix_end:]}" if name else path


def per_database_routes(routes: Iterable[Route]) -> list[Route]:
    """Returns copies of `routes` with a database name parameter in their paths."""
    return [
        Route(database_path(route.path, f"{{{DATABASE_PARAM}}}"), route.endpoint, methods=route.methods)
        for route in routes
    ]
