"""Warns about publications of the relay's tables: a subscriber that lacks a table or column stops replicating."""

import re
from collections.abc import Callable, Sequence

from psycopg import AsyncConnection

from relay.database.schema.migration import Migration
from relay.database.statements import SQL
from relay.text.counts import join_names
from relay.text.escaping import printable_sql

_DOCS = "docs/deploy/database.md#publications-for-all-tables"
_COMMENT = re.compile(r"--.*")
_NEW_TABLE = re.compile(r"\bCREATE TABLE outbox\.(\w+)")
_NEW_COLUMN = re.compile(r"\bALTER TABLE outbox\.(\w+)\s[^;]*?\bADD COLUMN\b")


def publication_warning(name: str) -> str:
    """Returns the warning for a publication FOR ALL TABLES."""
    return (
        f"publication {printable_sql(name)} is FOR ALL TABLES, so it includes the relay's tables, and all replication "
        "stops on a subscriber that lacks these tables or their newest columns: publish only your own tables, unless "
        f"you intend to replicate the outbox ({_DOCS})"
    )


def changed_tables(pending: Sequence[Migration]) -> tuple[set[str], set[str]]:
    """Returns the tables that these migrations create, and the tables to which they add columns."""
    text = _COMMENT.sub("", "\n".join(migration.sql.decode() for migration in pending))
    return set(_NEW_TABLE.findall(text)), set(_NEW_COLUMN.findall(text))


async def warn_about_publications(
    connection: AsyncConnection, pending: Sequence[Migration], warn: Callable[[str], None]
) -> None:
    """Warns about FOR ALL TABLES publications, and about those to which pending migrations add tables or columns."""
    if not (publications := await (await connection.execute(SQL["publications"])).fetchall()):
        return
    created, extended = changed_tables(pending)
    for name, all_tables, whole_schema, tables in publications:
        changed = extended.intersection(tables) | (created if all_tables or whole_schema else set())
        if all_tables and (tables or changed):
            warn(publication_warning(name))
        if changed:
            names = join_names([f"outbox.{table}" for table in sorted(changed)], 3)
            warn(
                f"the pending migrations add tables or columns to publication {printable_sql(name)} ({names}): add "
                f"them to each subscriber too, or its replication stops ({_DOCS})"
            )
