"""Runs the app's statements on Django's connections, with psycopg 2 or 3."""

from collections.abc import Mapping
from importlib.resources import files
from types import SimpleNamespace
from typing import Any

from django.db import DEFAULT_DB_ALIAS, NotSupportedError, connections


def outbox_connection(using: str | None) -> Any:
    """Returns the connection that `transaction.atomic(using)` uses. Raises NotSupportedError if not PostgreSQL."""
    connection = connections[using or DEFAULT_DB_ALIAS]
    if connection.vendor != "postgresql":
        raise NotSupportedError(
            f"the outbox requires PostgreSQL, but database {connection.alias!r} is {connection.display_name}; "
            "change its ENGINE, or pass the alias of a PostgreSQL database as `using`"
        )
    return connection


def statement(name: str) -> str:
    """Returns the contents of sql/NAME.sql."""
    return (files("outbox_producer.django") / "sql" / f"{name}.sql").read_text("utf-8")


def run(connection: Any, sql: str, parameters: Mapping[str, object] | None = None) -> list[SimpleNamespace]:
    """Executes `sql` and returns its rows, if any, with the columns as attributes."""
    with connection.cursor() as cursor:
        cursor.execute(sql, parameters)
        names = [column.name for column in cursor.description or ()]
        return [SimpleNamespace(**dict(zip(names, row, strict=True))) for row in (cursor.fetchall() if names else ())]


def run_script(connection: Any, script: str) -> None:
    """Executes multiple statements on an open connection."""
    # With server_side_binding and a prepare_threshold of 0, psycopg 3 would prepare the script, which PostgreSQL
    # rejects. Django's cursor cannot pass prepare=False.
    driver = connection.connection
    if getattr(driver, "prepare_threshold", None) != 0:
        run(connection, script)
        return
    driver.prepare_threshold = None
    try:
        run(connection, script)
    finally:
        driver.prepare_threshold = 0
