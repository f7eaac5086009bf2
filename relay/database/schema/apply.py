"""Applies migrations in order, and retries each transaction if it times out on a lock."""

import asyncio
import contextlib
import functools
import random
from collections.abc import Awaitable, Callable, Collection

from psycopg import errors

from relay.database.connection.errors import describe_user_function_error
from relay.database.schema.migration import Migration
from relay.database.schema.migrator import MigrationConnection
from relay.database.schema.single_login import strip_role_statements
from relay.database.schema.upgrade import (
    CORRECTIONS_MIGRATION,
    CREATE_MIGRATION_TABLE,
    FINITE_TIMES_MIGRATION,
    function_statements,
    group_by_transaction,
    lock_statements,
    record_statement,
    reject_older_replicas,
    required_locks,
    statements_before,
    with_correction,
)
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError, TableLockedError
from relay.model.captures import ERROR_DESTINATION
from relay.text.counts import pluralize
from relay.text.escaping import printable

LOCK_TIMEOUT_S = 3
_LOCK_TRIES = 20
_LOCK_ERRORS = (errors.LockNotAvailable, errors.DeadlockDetected)
# The maximum number of job ids to list in a message.
_MAX_IDS_SHOWN = 20


async def apply_all(
    worker: MigrationConnection,
    missing: list[Migration],
    report: Callable[[str], None],
    *,
    one_login: bool,
    is_new: bool,
) -> None:
    """Applies the migrations as the outbox owner, so that new objects get that owner and its default privileges.

    A new outbox is created in one transaction, because the next run would mistake a partial one for an upgrade.
    """
    [(owner,)] = await worker.fetch("set_owner_setting")
    async with worker.transaction(role=owner) if is_new else contextlib.nullcontext():
        async with worker.transaction(role=owner) as connection:
            await connection.execute(CREATE_MIGRATION_TABLE)
        for group in group_by_transaction(missing):
            change = functools.partial(_apply, worker, owner, group, missing, report, one_login=one_login)
            await retry_on_lock_timeout(worker, _name_range(group), change, *required_locks(_files(group, missing)))
        if is_new:
            await connection.execute(SQL["compression_enable"])
    report(f"applied {_name_range(missing)}" + (f" ({len(missing)} migrations)" if missing[1:] else ""))
    if missing[0].version > 1 and any(m.name == CORRECTIONS_MIGRATION for m in missing):
        await _report_held_captures(worker, owner, report)


async def _report_held_captures(worker: MigrationConnection, owner: str, report: Callable[[str], None]) -> None:
    async with worker.transaction(role=owner) as connection:
        async for table, successor in await connection.execute(SQL["held_captures"]):
            report(
                f"row changes in {table} now go to {ERROR_DESTINATION}, because {successor} has taken the table's "
                "name; capture the table again with the same options if you still need them"
            )


def _name_range(migrations: list[Migration]) -> str:
    return f"{migrations[0].name} to {migrations[-1].name}" if migrations[1:] else migrations[0].name


def _files(group: list[Migration], missing: list[Migration]) -> list[Migration]:
    return [file for migration in group for file in with_correction(migration, missing)]


async def _apply(
    worker: MigrationConnection,
    owner: str,
    group: list[Migration],
    missing: list[Migration],
    report: Callable[[str], None],
    *,
    one_login: bool,
) -> None:
    """Applies `group`, which is one transaction's share of the `missing` migrations, and records it.

    If `one_login` is true, statements that refer to the relay's roles are omitted.
    """

    def text(file: Migration) -> bytes:
        return strip_role_statements(file.sql) if one_login else file.sql

    files, statements = _files(group, missing), []
    try:
        if group[0].name == FINITE_TIMES_MIGRATION:
            await _make_times_finite(worker, owner, report)
        if group[0].transactional:
            # Waiting for the locks blocks producers, so check first. Only the later check under the locks is final.
            statements += [check for migration in group for check in reject_older_replicas(migration)]
            statements += lock_statements(files)
            for file in files:
                statements += [*statements_before(file), text(file)]
        else:
            # A non-transactional migration is safe to rerun: it drops any half-built index before building it.
            await worker.run_autocommit(text(group[0]), role=owner)
        if group[-1] is missing[-1]:
            statements += function_statements(missing[0].version - 1, missing[-1].version)
        async with worker.transaction(role=owner) as connection:
            # Record the migrations first, so that the primary key stops a concurrent process even if the advisory lock
            # was lost. Send all statements in one message, so that tables stay locked for only one extra round trip.
            await connection.execute(b";\n".join([*map(record_statement, group), *statements]))
    except _LOCK_ERRORS:
        raise
    except errors.Error as error:
        name = _name_range(group)
        if worker.connection.broken:
            raise DatabaseUnavailableError(f"the connection was lost during {name}: {error}") from error
        raise SchemaError(f"{name}: {_describe_error(error)}") from error


async def retry_on_lock_timeout(
    worker: MigrationConnection,
    subject: str,
    change: Callable[[], Awaitable[object]],
    tables: Collection[str] = ("job",),
    exclusive: Collection[str] = ("job",),
) -> None:
    """Calls `change`, and retries after a lock timeout or deadlock.

    Raises TableLockedError with `tables` and `exclusive`, the locks that `change` needs, if all attempts fail.
    """
    tries = _LOCK_TRIES if worker.retries_locks else 1
    for _ in range(tries):
        try:
            await change()
        except _LOCK_ERRORS:
            await asyncio.sleep(random.uniform(0.5, 1.5))
        else:
            return
    raise TableLockedError(
        f"{subject}: a table stayed locked for {tries} tries of {LOCK_TIMEOUT_S} s; "
        "end the transaction that holds it (pg_stat_activity) and run the command again",
        tables,
        exclusive,
    )


def _describe_error(error: errors.Error) -> str:
    if isinstance(error, errors.DependentObjectsStillExist) and error.diag.message_detail:
        dependents = printable("; ".join(error.diag.message_detail.splitlines()))
        return f"{dependents}, which this migration drops; change what depends on it, and run `relay migrate` again"
    return describe_user_function_error(error) or (error.diag.message_primary or str(error)).strip()


async def _make_times_finite(worker: MigrationConnection, owner: str, report: Callable[[str], None]) -> None:
    async with worker.transaction(role=owner) as connection:
        ids = [str(job_id) async for (job_id,) in await connection.execute(SQL["finite_times"])]
    if ids:
        shown = ", ".join(ids[:_MAX_IDS_SHOWN]) + (", …" if ids[_MAX_IDS_SHOWN:] else "")
        report(f"replaced infinity by 9999-01-01 and -infinity by 1970-01-01 in {pluralize(len(ids), 'job')}: {shown}")
