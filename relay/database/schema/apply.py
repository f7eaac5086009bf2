"""Runs migrations one after another, and tries each again while it does not get its locks."""

import asyncio
import functools
import random
from collections.abc import Awaitable, Callable

from psycopg import errors

from relay.database.connection.errors import describe_user_function_error
from relay.database.schema.migration import Migration
from relay.database.schema.migrator import MigrationConnection
from relay.database.schema.single_login import strip_role_statements
from relay.database.schema.upgrade import (
    CORRECTIONS_MIGRATION,
    CREATE_MIGRATION_TABLE,
    FINITE_TIMES_MIGRATION,
    lock_statements,
    record_statement,
    statements_after,
    statements_before,
    with_correction,
)
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.model.captures import ERROR_DESTINATION
from relay.text.counts import pluralize
from relay.text.escaping import printable

LOCK_TIMEOUT_S = 3
_LOCK_TRIES = 20
_LOCKED = (errors.LockNotAvailable, errors.DeadlockDetected)
# How many ids a message lists.
_SHOWN = 20


async def apply_all(
    worker: MigrationConnection, missing: list[Migration], tell: Callable[[str], None], *, one_login: bool
) -> None:
    """Runs the migrations as the owner of the outbox, so that new objects get that role and its default privileges."""
    [(owner,)] = await worker.fetch("set_owner_setting")
    async with worker.transaction(role=owner) as connection:
        await connection.execute(CREATE_MIGRATION_TABLE)
    for migration in missing:
        files = with_correction(migration, missing)
        await retry_on_lock_timeout(
            migration.name, functools.partial(_apply, worker, owner, files, tell, one_login=one_login)
        )
    first, last = missing[0].name, missing[-1].name
    tell(f"applied {first}" if first == last else f"applied {first} to {last} ({len(missing)} migrations)")
    if missing[0].version > 1 and any(m.name == CORRECTIONS_MIGRATION for m in missing):
        await _name_held_captures(worker, owner, tell)


async def _name_held_captures(worker: MigrationConnection, owner: str, tell: Callable[[str], None]) -> None:
    async with worker.transaction(role=owner) as connection:
        async for table, successor in await connection.execute(SQL["held_captures"]):
            tell(
                f"row changes in {table} now go to {ERROR_DESTINATION}, because {successor} has taken the table's "
                "name; capture the table again with the same options if you still need them"
            )


async def _apply(
    worker: MigrationConnection, owner: str, files: list[Migration], tell: Callable[[str], None], *, one_login: bool
) -> None:
    """Runs `files[0]` and records it as applied. The other files run in the same transaction, and are not recorded.

    With `one_login`, the statements that need the relay's roles are left out.
    """
    migration = files[0]
    texts = [strip_role_statements(each.sql) if one_login else each.sql for each in files]
    try:
        if migration.name == FINITE_TIMES_MIGRATION:
            await _make_times_finite(worker, owner, tell)
        if migration.transactional:
            async with worker.transaction(role=owner) as connection:
                # Recorded first: the primary key stops a second process even if the advisory lock was lost.
                await connection.execute(record_statement(migration))
                # In one message, so that the time for which tables are locked includes only one more round trip.
                statements = [*lock_statements(files), *statements_before(migration), *texts]
                statements += statements_after(migration, one_login=one_login)
                await connection.execute(b";\n".join(statements))
        else:
            # Such a file can be run again: it drops a half-built index before it builds one.
            await worker.run_autocommit(texts[0], role=owner)
            async with worker.transaction(role=owner) as connection:
                await connection.execute(record_statement(migration))
    except _LOCKED:
        raise
    except errors.Error as error:
        if worker.connection.broken:
            raise DatabaseUnavailableError(f"the connection was lost during {migration.name}: {error}") from error
        raise SchemaError(f"{migration.name}: {_cause(error)}") from error


async def retry_on_lock_timeout(subject: str, change: Callable[[], Awaitable[object]]) -> None:
    """Repeats a change that does not get its locks."""
    for _ in range(_LOCK_TRIES):
        try:
            await change()
        except _LOCKED:
            await asyncio.sleep(random.uniform(0.5, 1.5))
        else:
            return
    raise SchemaError(
        f"{subject}: a table stayed locked for {_LOCK_TRIES} tries of {LOCK_TIMEOUT_S} s; "
        "end the transaction that holds it (pg_stat_activity) and run `relay migrate` again"
    )


def _cause(error: errors.Error) -> str:
    if isinstance(error, errors.DependentObjectsStillExist) and error.diag.message_detail:
        dependents = printable("; ".join(error.diag.message_detail.splitlines()))
        return f"{dependents}, which this migration drops; change what depends on it, and run `relay migrate` again"
    return describe_user_function_error(error) or (error.diag.message_primary or str(error)).strip()


async def _make_times_finite(worker: MigrationConnection, owner: str, tell: Callable[[str], None]) -> None:
    async with worker.transaction(role=owner) as connection:
        ids = [str(job_id) async for (job_id,) in await connection.execute(SQL["finite_times"])]
    if ids:
        shown = ", ".join(ids[:_SHOWN]) + (", …" if ids[_SHOWN:] else "")
        tell(f"replaced infinity by 9999-01-01 and -infinity by 1970-01-01 in {pluralize(len(ids), 'job')}: {shown}")
