"""Completes a partial restore: a schema without the rows of outbox.migration, or without its roles and grants."""

import contextlib
from collections.abc import Callable, Sequence

from psycopg import AsyncConnection, errors, sql

from relay.database.schema.diff import Difference, differences
from relay.database.schema.migration import Migration
from relay.database.schema.preflight import preflight, refuse_user
from relay.database.schema.upgrade import record
from relay.database.statements import SQL
from relay.errors import SchemaError


async def adopt(connection: AsyncConnection, missing: Sequence[Migration], tell: Callable[[str], None]) -> None:
    """Records the missing migrations as applied, if schema outbox matches them. Grants may differ.

    Raises SchemaError if anything else differs.
    """
    found = [each.sentence for each in await _differences(connection) if each.kind != "grant" and each.wanted]
    if found:
        more = f", and {len(found) - 1} more" if found[1:] else ""
        raise SchemaError(
            f"outbox.migration has no rows, and schema outbox differs from what this version's migrations build: "
            f"{found[0]}{more}; restore the rows of outbox.migration from the backup"
        )
    async with connection.transaction():
        for migration in missing:
            await connection.execute(record(migration))
    tell(f"recorded {', '.join(m.name for m in missing)}: schema outbox matches them")


async def restore_grants(connection: AsyncConnection, tell: Callable[[str], None]) -> bool:
    """Creates the missing roles and grants of this version's schema. Returns whether any were missing."""
    found = await preflight(connection)
    for role in found.missing_roles:
        # Another database of this server may be migrated at this moment.
        with contextlib.suppress(errors.DuplicateObject, errors.UniqueViolation):
            await connection.execute(sql.SQL("CREATE ROLE {} NOLOGIN").format(sql.Identifier(role)))
    if found.missing_roles:
        tell(f"created the roles {', '.join(found.missing_roles)}")
    if not any(_is_missing_grant(each) for each in await _differences(connection)):
        return bool(found.missing_roles)
    refuse_user(found)
    async with connection.transaction():
        await connection.execute(SQL["grants"])
        await connection.execute(SQL["forwarder_grants"])
    tell("restored the grants of schema outbox")
    return True


async def _differences(connection: AsyncConnection) -> list[Difference]:
    return differences(await (await connection.execute(SQL["catalog"])).fetchall())


def _is_missing_grant(difference: Difference) -> bool:
    """Whether a restore explains the difference: all or part of a grant is missing, or PUBLIC has an extra one."""
    if difference.kind != "grant":
        return False
    if difference.wanted is None:
        return difference.name.startswith("to PUBLIC ")
    return not set(difference.wanted.split(", ")) <= set((difference.found or "").split(", "))
