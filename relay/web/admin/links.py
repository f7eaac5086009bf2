"""The paths of filtered lists, below the dashboard's own. A filter that is None is left out."""

from urllib.parse import urlencode


def jobs_path(**filters: str | None) -> str:
    """Returns the path of the jobs that match."""
    return _path("/jobs", filters)


def dead_path(**filters: str | None) -> str:
    """Returns the path of the dead letters that match."""
    return _path("/dead", filters)


def _path(page: str, filters: dict[str, str | None]) -> str:
    query = urlencode({name: value for name, value in filters.items() if value is not None})
    return f"{page}?{query}" if query else page
