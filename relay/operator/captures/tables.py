"""Capture operations for a table's owner.

The owner has only the outbox_producer role, so these operations are not recorded in the audit log.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime

from relay.captures.listing import defined_captures
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.database.connection.session import open_session
from relay.database.connection.user_errors import translate_user_errors
from relay.database.row import Row
from relay.errors import RelayError, SchemaError
from relay.model.captures import Capture
from relay.text.commands import shell_quote
from relay.text.escaping import printable_sql
from relay.text.messages import format_message
from relay.text.table_names import TableName

_APPLICATION_NAME = "relay capture"


@dataclass(frozen=True, slots=True)
class User:
    """The connected database user. `name` is quoted for use in SQL.

    `may_read` is whether the user can read the outbox's tables, and `may_capture` whether it can capture its own
    tables.
    """

    name: str
    may_read: bool
    may_capture: bool


@dataclass(frozen=True, slots=True)
class Table:
    """A table of the connected user. `id` is its OID, which survives renames. `estimated_rows` is 0 if unknown."""

    database: Database
    id: int
    name: str
    estimated_rows: int


@dataclass(frozen=True, slots=True)
class DismissResult:
    """The times of the dismissed TRUNCATE and missed changes, and whether a complete snapshot was sent after them."""

    table: str
    truncated_at: datetime | None
    snapshot_sent: bool
    missed_at: datetime | None


class TableNotFoundError(RelayError):
    """No table has the given name."""


@contextlib.asynccontextmanager
async def connect(
    section: DatabaseSection, warn: Callable[[str], None] | None = None, *, dsn: Callable[[], str] | None = None
) -> AsyncIterator[tuple[Database, User]]:
    """Connects as a user with any of the outbox's roles. Raises SchemaError if the schema is missing or too old."""
    dsn = dsn or section.current_dsn
    timeouts = {"connect_timeout_s": section.connect_timeout_s, "statement_timeout_s": section.statement_timeout_s}
    async with open_session(dsn, name=_APPLICATION_NAME, **timeouts) as session:
        [rows] = await session.transact(("capture_user", {}))
    if not rows:
        raise SchemaError("the outbox schema is missing or older than this release; run `relay migrate`")
    [user] = rows
    async with Database(
        dsn,
        name=_APPLICATION_NAME,
        pool_size=1,
        prepared_statements=False,
        connect_timeout_s=section.connect_timeout_s,
        statement_timeout_s=section.statement_timeout_s,
        on_warning=warn,
    ) as database:
        yield database, user.into(User)


@contextlib.asynccontextmanager
async def owned_table(
    section: DatabaseSection, name: str, warn: Callable[[str], None] | None = None
) -> AsyncIterator[Table]:
    """Connects and looks up a table in the user's search_path. Raises RelayError unless the user may capture it.

    `warn` receives the database's warnings, for example that a subscriber will no longer receive the table's changes.
    """
    async with connect(section, warn) as (database, user):
        with translate_user_errors():
            [[lookup]] = await database.transact(("find_table", {"name": name}))
            [rows] = await database.transact(("table_info", {"id": lookup.id}))
            if not rows:
                raise TableNotFoundError(
                    f"table {name} was not found in the search_path of {user.name} ({lookup.path}): use the "
                    "schema-qualified SQL name, in double quotes if it contains uppercase letters"
                )
            [info] = rows
            if not info.is_owned:
                raise RelayError(
                    f"{user.name} does not own {info.name}: pass --user {shell_quote(info.owner)}, with that user's "
                    "password in PGPASSWORD"
                )
            if not user.may_capture:
                grant = f"GRANT outbox_producer TO {printable_sql(user.name)}"
                raise RelayError(
                    f"{user.name} does not have permission to insert jobs; if the outbox uses roles, run: {grant}"
                )
            yield info.into(Table, database=database)


async def get_capture(table: Table) -> Capture:
    """Returns the capture of a table. Raises RelayError if the table is not captured."""
    for capture in await defined_captures(table.database):
        if capture.table == table.name:
            if not capture.has_triggers:
                raise RelayError(capture.problems[0].sentence)
            return capture
    raise RelayError(
        format_message("{name} is not captured; run `relay capture` to list the captured tables", name=table.name)
    )


async def add(
    table: Table,
    *,
    topic: str | None,
    columns: Sequence[str],
    changed: Sequence[str],
    tenant: str | None,
    shape: str,
    as_text: Sequence[str],
) -> Capture:
    """Captures the table, or replaces its capture definition. An empty sequence selects that option's default."""
    lists = {"columns": list(columns) or None, "changed": list(changed) or None, "as_text": list(as_text) or None}
    await _execute_unless_locked(table, "capture_add", topic=topic, tenant=tenant, shape=shape, **lists)
    return await get_capture(table)


async def remove(table: Table) -> bool:
    """Stops capturing the table, and returns whether it was captured. Existing jobs are kept."""
    [(removed,)] = await _execute_unless_locked(table, "capture_remove")
    return bool(removed)


async def forget(section: DatabaseSection, name: str) -> bool:
    """Removes the capture of a table that no longer exists, and returns whether there was one."""
    try:
        table = TableName.parse(name)
    except ValueError:
        return False
    async with connect(section) as (database, _):
        with translate_user_errors():
            [[(forgotten,)]] = await database.transact(("capture_forget", asdict(table)))
    return bool(forgotten)


async def dismiss(table: Table) -> DismissResult:
    """Clears the warnings about a TRUNCATE and missed changes. Raises RelayError if the table is not captured."""
    [row] = await _execute_unless_locked(table, "capture_dismiss")
    return row.into(DismissResult, table=table.name)


async def example_payload(table: Table) -> str:
    """Returns the JSON payload that inserting one of the table's rows would produce.

    If the table is empty, a row of nulls is used.
    """
    await get_capture(table)
    [(payload,)] = await _execute_unless_locked(table, "capture_example")
    if payload is None:
        raise RelayError(
            f"cannot build an example, because {table.name} is empty and one of its column types does not allow NULL: "
            "insert a row first"
        )
    return str(payload)


async def _execute_unless_locked(table: Table, statement: str, **parameters: object) -> list[Row]:
    """Runs a statement on the table. Raises RelayError if another transaction holds a conflicting lock.

    The statement is not retried, because writes to the table are blocked while it waits for the lock.
    """
    try:
        [rows] = await table.database.transact((statement, {"id": table.id, **parameters}))
    except CONFLICT_ERRORS as error:
        raise RelayError(
            f"nothing was changed: another transaction holds a lock on {table.name}; try again when that transaction "
            "ends"
        ) from error
    return rows
