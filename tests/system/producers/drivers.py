"""Helpers that run the documented producer examples and build connection URLs for their drivers."""

from typing import Any

from psycopg.conninfo import conninfo_to_dict

from tests.support.markdown import blocks


def exec_page(page: str) -> dict[str, Any]:
    """Runs the Python code of a page in docs/produce, and returns the names that the code defines."""
    found: dict[str, Any] = {"__name__": page}
    exec("\n".join(blocks(f"docs/produce/{page}.md", "python")), found)  # noqa: S102
    return found


def driver_url(dsn: str, scheme: str) -> str:
    """Returns a connection string as a URL for other drivers."""
    parts = conninfo_to_dict(dsn)
    return f"{scheme}://{parts['user']}@{parts['host']}:{parts['port']}/{parts['dbname']}"
