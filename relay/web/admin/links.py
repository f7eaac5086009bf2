"""Builds dashboard-relative paths to filtered lists. Filters whose value is None are omitted."""

from urllib.parse import urlencode

from relay.model.endpoints import ALL_ENDPOINTS


def jobs_path(**filters: str | None) -> str:
    """Returns the path of the job list with these filters."""
    return _path("/jobs", filters)


def dead_path(**filters: str | None) -> str:
    """Returns the path of the dead-letter list with these filters."""
    return _path("/dead", filters)


def entity_path(key: str, *, tenant: str | None = None, job: int | None = None, search: str | None = None) -> str:
    """Returns the path of an entity's timeline. If `job` is given, the page includes that job and its neighbors."""
    return _path("/entity", {"key": key, "tenant": tenant, "job": None if job is None else str(job), "search": search})


def _path(page: str, filters: dict[str, str | None]) -> str:
    query = urlencode({name: value for name, value in filters.items() if value is not None})
    return f"{page}?{query}" if query else page


#: The dashboard shows a line of counts across all endpoints. This maps each count to the page that it links to.
ENDPOINT_COUNT_PATHS = {
    "total": "/endpoints",
    **{state: _path("/endpoints", {"state": state}) for state in ("failing", "paused", "disabled")},
    "waiting": jobs_path(destination=ALL_ENDPOINTS, status="waiting"),
    "dead": jobs_path(destination=ALL_ENDPOINTS, status="dead"),
}
