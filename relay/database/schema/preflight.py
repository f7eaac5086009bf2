"""Preflight checks: detect, before anything is changed, why this user cannot migrate a database, and suggest a fix."""

from dataclasses import dataclass

from psycopg import AsyncConnection

from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.text.escaping import printable_sql

_TABLE_RELKIND = "r"
# If row-level security hides rows of outbox.migration, applied migrations appear to be missing.
HIDDEN_MIGRATIONS_MESSAGE = (
    "row-level security hides rows of outbox.migration from this user: "
    "ALTER TABLE outbox.migration DISABLE ROW LEVEL SECURITY"
)


@dataclass(frozen=True, slots=True)
class Preflight:
    """The row of preflight.sql: the state of the database, and what the connected user may do."""

    encoding: str
    user: str
    database: str
    may_create_schema: bool
    owner: str | None
    owns: bool
    migration_kind: str | None
    hides_migrations: bool
    tables: list[str]
    missing_roles: list[str]
    may_create_roles: bool
    is_citus: bool
    distributed: list[str]
    has_functions: bool
    one_login: bool
    has_roles: bool
    lost_trigger_modes: list[str]

    @property
    def has_migrations(self) -> bool:
        """Whether outbox.migration exists. Raises SchemaError if it is not a table."""
        if self.migration_kind not in {None, _TABLE_RELKIND}:
            raise SchemaError(
                "outbox.migration is not a table: rename the existing object, and restore the table if there was one"
            )
        return self.migration_kind is not None


async def preflight(connection: AsyncConnection) -> Preflight:
    """Runs preflight.sql."""
    [row] = await (await connection.execute(SQL["preflight"])).fetchall()
    return Preflight(*row)


def check_database(state: Preflight) -> None:
    """Raises SchemaError if the encoding cannot be used, or if another application's schema has the name outbox."""
    # SQL_ASCII does not validate text, so a single malformed string would fail every claim that includes its row.
    if state.encoding == "SQL_ASCII":
        raise SchemaError("the database's encoding is SQL_ASCII, which does not validate text; use a UTF8 database")
    if not state.has_migrations and state.tables:
        raise SchemaError(
            f"schema outbox of database {state.database} contains {', '.join(state.tables)}, but no migration table: "
            "rename the schema if it does not belong to the relay, or restore outbox.migration from a backup"
        )


def check_user_privileges(state: Preflight) -> None:
    """Raises DatabaseUnavailableError if the user may not create the schema or does not own it."""
    if state.owner is None and not state.may_create_schema:
        raise DatabaseUnavailableError(
            f"user {state.user} may not create the schema outbox: GRANT CREATE ON DATABASE "
            f"{printable_sql(state.database)} TO {printable_sql(state.user)}, or run `relay migrate` as a user with "
            "that privilege"
        )
    if state.owner is not None and not state.owns:
        raise DatabaseUnavailableError(
            f"user {state.user} does not own the schema outbox: run `relay migrate` as {state.owner}"
        )
