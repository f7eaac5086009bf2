"""Where a path names its database: after /v1 in the API, and after the dashboard's own path for a page."""

import re
from collections.abc import Iterable

from starlette.routing import Route

#: The path parameter.
PARAMETER = "database"
_API = re.compile(r"(/api)?/v1(?=/)")


def in_database(path: str, name: str) -> str:
    """Returns a path below the dashboard's or the API's own for this database. The name "" changes nothing."""
    at = found.end() if (found := _API.match(path)) else 0
    return f"{path[:at]}/databases/{name}{path[at:]}" if name else path


def named(routes: Iterable[Route]) -> list[Route]:
    """Returns routes with the same handlers, whose paths name a database."""
    return [Route(in_database(each.path, f"{{{PARAMETER}}}"), each.endpoint, methods=each.methods) for each in routes]
