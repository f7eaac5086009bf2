"""What the owner of a table can do with its capture. That user has only outbox_producer, and so writes no audit log."""

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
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

_NAME = "relay capture"


@dataclass(frozen=True, slots=True)
class User:
    """The connected user, with the name as SQL needs it. It may read the outbox's tables, or capture its own."""

    name: str
    may_read: bool
    may_capture: bool


@dataclass(frozen=True, slots=True)
class Table:
    """A table of the connected user. `id` is its OID, which survives a renaming. `estimated_rows` is 0 if unknown."""

    database: Database
    id: int
    name: str
    estimated_rows: int


@dataclass(frozen=True, slots=True)
class DismissResult:
    """The latest TRUNCATE that was dismissed, if any, and whether a complete snapshot was sent after it."""

    table: str
    truncated_at: datetime | None
    snapshot_sent: bool


@contextlib.asynccontextmanager
async def connect(
    section: DatabaseSection, warn: Callable[[str], None] | None = None
) -> AsyncIterator[tuple[Database, User]]:
    """Opens a connection for a user with any of the three roles. Raises SchemaError if the schema is too old."""
    timeouts = {"connect_timeout_s": section.connect_timeout_s, "statement_timeout_s": section.statement_timeout_s}
    async with open_session(section.current_dsn, name=_NAME, **timeouts) as session:
        [found] = await session.transact(("capture_user", {}))
    if not found:
        raise SchemaError("the outbox schema is missing or older than this release; run `relay migrate`")
    [user] = found
    async with Database(
        section.current_dsn,
        name=_NAME,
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
    """Finds a table by the user's search_path. Raises RelayError unless the user may capture it.

    `warn` is told if a new definition ends the events of a subscriber.
    """
    async with connect(section, warn) as (database, user):
        with translate_user_errors():
            [[found]] = await database.transact(("find_table", {"name": name}))
            [rows] = await database.transact(("table_info", {"id": found.id}))
            if not rows:
                raise RelayError(
                    f"table {name} was not found in the search_path of {user.name} ({found.path}): use the "
                    "schema-qualified SQL name, in double quotes if it contains uppercase letters"
                )
            [facts] = rows
            if not facts.is_owned:
                raise RelayError(
                    f"{user.name} does not own {facts.name}: pass --user {shell_quote(facts.owner)}, with that user's "
                    "password in PGPASSWORD"
                )
            if not user.may_capture:
                grant = f"GRANT outbox_producer TO {printable_sql(user.name)}"
                raise RelayError(
                    f"{user.name} does not have permission to insert jobs; if the outbox uses roles, run: {grant}"
                )
            yield facts.into(Table, database=database)


async def get_capture(table: Table) -> Capture:
    """Returns the capture of a table. Raises RelayError if the table is not captured."""
    for each in await defined_captures(table.database):
        if each.table == table.name:
            return each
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
    """Captures the table, or replaces its definition. An empty list stands for the default."""
    lists = {"columns": list(columns) or None, "changed": list(changed) or None, "as_text": list(as_text) or None}
    await _unless_locked(table, "capture_add", topic=topic, tenant=tenant, shape=shape, **lists)
    return await get_capture(table)


async def remove(table: Table) -> bool:
    """Removes the table's capture, and returns whether it had one. Its jobs stay."""
    [(removed,)] = await _unless_locked(table, "capture_remove")
    return bool(removed)


async def dismiss(table: Table) -> DismissResult:
    """Deletes the record of the table's TRUNCATE. Raises RelayError if the table is not captured."""
    [row] = await _unless_locked(table, "capture_dismiss")
    return row.into(DismissResult, table=table.name)


async def example_payload(table: Table) -> str:
    """Returns the JSON that an INSERT of one of the table's rows would send; of a row of nulls if it is empty."""
    await get_capture(table)
    [(payload,)] = await _unless_locked(table, "capture_example")
    if payload is None:
        raise RelayError(
            f"cannot build an example, because {table.name} is empty and one of its column types does not allow NULL: "
            "insert a row first"
        )
    return str(payload)


async def _unless_locked(table: Table, statement: str, **parameters: object) -> list[Row]:
    """Runs a statement on the table. Raises RelayError if another transaction has locked the table.

    It does not try again, because the table's writers wait for as long as this statement does.
    """
    try:
        [rows] = await table.database.transact((statement, {"id": table.id, **parameters}))
    except CONFLICT_ERRORS as error:
        raise RelayError(
            f"nothing was changed: another transaction holds a lock on {table.name}; try again when that transaction "
            "ends"
        ) from error
    return rows
