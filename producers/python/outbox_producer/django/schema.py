"""Installs or upgrades the outbox schema by running the script of `relay migrate --sql` in its own transaction."""

import itertools
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from django.core.management import CommandError
from django.db import DatabaseError, transaction

from outbox_producer.django.bundle import Bundle, load_bundle
from outbox_producer.django.database import run, statement

_LOCK_RETRY_S = 0.1


class _UnmanagedError(Exception):
    """The app must leave this schema to `relay migrate`. The project's own migrations can still run."""


def install(connection: Any, report: Callable[[str], None], warn: Callable[[str], None]) -> None:
    """Applies the missing migrations, if any. Raises CommandError, with nothing changed, if that fails."""
    try:
        if result := _migrate(connection, load_bundle(), report):
            report(result)
    except _UnmanagedError as reason:
        warn(str(reason))
    except DatabaseError as error:
        # The context can quote an entire migration.
        cause = str(error).partition("\nCONTEXT:")[0].strip()
        raise CommandError(
            f"could not migrate the outbox schema in database {connection.alias!r}: {cause}\n"
            "The schema was not changed. Fix the cause and try again, or run `relay migrate` for a diagnosis."
        ) from error


def _migrate(connection: Any, bundle: Bundle, tell: Callable[[str], None]) -> str | None:
    """Waits for other migrating processes, then returns a description of the change, if one was needed."""
    starts_transaction = connection.get_autocommit()
    for attempt in itertools.count():
        with transaction.atomic(using=connection.alias):
            if starts_transaction:
                run(connection, statement("read_committed"))
            [lock] = run(connection, bundle.migration_lock)
            [found] = run(connection, bundle.preflight)
            applied = _applied_versions(connection, found)
            if max(applied, default=0) >= bundle.version:
                break
            if lock.pg_try_advisory_xact_lock:
                _check(found, applied, bundle.version)
                return _apply(connection, bundle, found, len(applied))
        if not attempt:
            tell("waiting for another process to finish migrating")
        # Waiting inside a transaction would deadlock with CREATE INDEX CONCURRENTLY in `relay migrate`.
        time.sleep(_LOCK_RETRY_S)
    return None


def _applied_versions(connection: Any, found: SimpleNamespace) -> list[int]:
    if found.migration_kind is None:
        return []
    if not run(connection, statement("permitted"), {"table": "migration", "privilege": "SELECT"}):
        raise _UnmanagedError(
            f"user {found.user} cannot read the schema version, which may be outdated; run `relay migrate` as "
            f"{found.owner}. To be warned only about an outdated schema, run: GRANT USAGE ON SCHEMA outbox TO "
            f"{found.user}; GRANT SELECT ON outbox.migration TO {found.user}"
        )
    return [row.version for row in run(connection, statement("versions"))]


def _check(found: SimpleNamespace, applied: list[int], latest: int) -> None:
    """Raises an error if the script must not run. `found` is the row of the relay's preflight.sql."""
    version = max(applied, default=0)
    if not found.owns:
        raise _UnmanagedError(
            f"the schema is at version {version} and the latest is {latest}, but user {found.user} does not own it; "
            f"run `relay migrate` or `manage.py migrate` as {found.owner}"
        )
    if found.is_citus:
        raise _UnmanagedError("the database uses Citus, where each node is migrated separately; run `relay migrate`")
    if found.tables and found.migration_kind is None:
        raise CommandError(
            f"schema outbox in database {found.database} contains {', '.join(found.tables)}, but no migration table; "
            "rename the schema if it does not belong to the relay, or restore outbox.migration from a backup"
        )
    if len(applied) != version or (found.tables and not applied):
        raise _UnmanagedError("outbox.migration lacks rows, for example after a schema-only dump; run `relay migrate`")
    if found.encoding == "SQL_ASCII":
        raise CommandError(f"the outbox does not support the SQL_ASCII encoding of database {found.database}; use UTF8")
    if found.owner is None and not found.may_create_schema:
        raise CommandError(
            f"user {found.user} may not create the outbox schema; run `relay migrate` as a user who may, or: "
            f"GRANT CREATE ON DATABASE {found.database} TO {found.user}"
        )


def _apply(connection: Any, bundle: Bundle, found: SimpleNamespace, version: int) -> str:
    one_login = found.one_login or bool(not version and found.missing_roles and not found.may_create_roles)
    run(connection, bundle.script(version, one_login=one_login, schema_exists=found.owner is not None))
    if version:
        return f"upgraded the schema from version {version} to {bundle.version}"
    roles = f"without roles (user {found.user} lacks CREATEROLE)" if one_login else "with the relay's roles"
    return f"installed schema version {bundle.version} {roles}"
