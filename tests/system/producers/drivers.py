"""The code of the producers' pages, and connection strings for their drivers."""

from typing import Any

from psycopg.conninfo import conninfo_to_dict

from tests.support.markdown import blocks


def exec_page(page: str) -> dict[str, Any]:
    """Returns the names that the Python code of a page defines."""
    found: dict[str, Any] = {"__name__": page}
    exec("\n".join(blocks(f"docs/produce/{page}.md", "python")), found)  # noqa: S102
    return found


def driver_url(dsn: str, scheme: str) -> str:
    """Returns a connection string as a URL for other drivers."""
    parts = conninfo_to_dict(dsn)
    return f"{scheme}://{parts['user']}@{parts['host']}:{parts['port']}/{parts['dbname']}"
