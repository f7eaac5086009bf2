"""Installs or upgrades the outbox schema by running the script of `relay migrate --sql` in its own transaction."""

import itertools
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from django.core.management import CommandError
from django.db import DatabaseError, transaction

from outbox_producer.django.bundle import Bundle, load_bundle
from outbox_producer.django.database import run, run_script, statement

_LOCK_RETRY_S = 0.1


class _UnmanagedError(Exception):
    """This app cannot migrate the outbox schema, so `relay migrate` must. Reported as a warning, not as a failure."""


def install(connection: Any, report: Callable[[str], None], warn: Callable[[str], None]) -> None:
    """Applies the missing migrations, if any. Raises CommandError, with nothing changed, if that fails."""
    try:
        if result := _migrate(connection, load_bundle(), report):
            report(result)
            # Committing here would also commit the caller's other changes.
            if not connection.get_autocommit() and not connection.in_atomic_block:
                warn(
                    f"the outbox schema in database {connection.alias!r} was migrated but not committed, because "
                    "AUTOCOMMIT is off; enable AUTOCOMMIT for `manage.py migrate`, or call transaction.commit()"
                )
    except _UnmanagedError as reason:
        warn(f"the outbox schema in database {connection.alias!r} was not changed: {reason}")
    except DatabaseError as error:
        # Drop the error's CONTEXT section, which can quote an entire migration.
        cause = str(error).partition("\nCONTEXT:")[0].strip()
        raise CommandError(
            f"could not migrate the outbox schema in database {connection.alias!r}: {cause}\n"
            "The schema was not changed. Fix the cause and try again, or run `relay migrate` for a diagnosis."
        ) from error


def _migrate(connection: Any, bundle: Bundle, report: Callable[[str], None]) -> str | None:
    """Applies missing migrations under the migration lock. Returns a summary, or None if the schema is up to date."""
    starts_transaction = connection.get_autocommit()
    for attempt in itertools.count():
        with transaction.atomic(using=connection.alias):
            if starts_transaction:
                run(connection, statement("read_committed"))
            [lock] = run(connection, bundle.migration_lock)
            [preflight] = run(connection, bundle.preflight)
            applied = _applied_versions(connection, preflight)
            if max(applied, default=0) >= bundle.version:
                break
            if lock.pg_try_advisory_xact_lock:
                _check_can_migrate(preflight, applied, bundle.version)
                return _apply(connection, bundle, preflight, len(applied))
        if not attempt:
            report("waiting for another process to finish migrating")
        # Waiting inside a transaction would deadlock with CREATE INDEX CONCURRENTLY in `relay migrate`.
        time.sleep(_LOCK_RETRY_S)
    return None


def _applied_versions(connection: Any, preflight: SimpleNamespace) -> list[int]:
    if preflight.migration_kind is None:
        return []
    if not run(connection, statement("permitted"), {"table": "migration", "privilege": "SELECT"}):
        raise _UnmanagedError(
            f"user {preflight.user} cannot read the schema version, which may be outdated; run `relay migrate` as "
            f"{preflight.owner}. To be warned only about an outdated schema, run: GRANT USAGE ON SCHEMA outbox TO "
            f"{preflight.user}; GRANT SELECT ON outbox.migration TO {preflight.user}"
        )
    return [row.version for row in run(connection, statement("versions"))]


def _check_can_migrate(preflight: SimpleNamespace, applied: list[int], latest: int) -> None:
    """Raises an error if it is not safe to migrate. `preflight` is the result row of the relay's preflight.sql."""
    version = max(applied, default=0)
    if not preflight.owns:
        raise _UnmanagedError(
            f"the schema is at version {version} and the latest is {latest}, but user {preflight.user} does not own "
            f"it; run `relay migrate` or `manage.py migrate` as {preflight.owner}"
        )
    if preflight.is_citus:
        raise _UnmanagedError("the database uses Citus, where each node is migrated separately; run `relay migrate`")
    if preflight.tables and preflight.migration_kind is None:
        raise CommandError(
            f"schema outbox in database {preflight.database} contains {', '.join(preflight.tables)}, but no "
            "migration table; rename the schema if it does not belong to the relay, or restore outbox.migration from "
            "a backup"
        )
    if len(applied) != version or (preflight.tables and not applied):
        raise _UnmanagedError("outbox.migration lacks rows, for example after a schema-only dump; run `relay migrate`")
    if preflight.encoding == "SQL_ASCII":
        raise CommandError(
            f"the outbox does not support the SQL_ASCII encoding of database {preflight.database}; use UTF8"
        )
    if preflight.owner is None and not preflight.may_create_schema:
        raise CommandError(
            f"user {preflight.user} may not create the outbox schema; run `relay migrate` as a user who may, or: "
            f"GRANT CREATE ON DATABASE {preflight.database} TO {preflight.user}"
        )


def _apply(connection: Any, bundle: Bundle, preflight: SimpleNamespace, version: int) -> str:
    one_login = preflight.one_login or bool(not version and preflight.missing_roles and not preflight.may_create_roles)
    run_script(connection, bundle.script(version, one_login=one_login, schema_exists=preflight.owner is not None))
    if version:
        return f"upgraded the schema from version {version} to {bundle.version}"
    roles = f"without roles (user {preflight.user} lacks CREATEROLE)" if one_login else "with the relay's roles"
    return f"installed schema version {bundle.version} {roles}"
