"""Repairs a partially restored schema: missing rows of outbox.migration, missing grants, or lost trigger modes."""

from collections.abc import Callable, Collection, Sequence

from psycopg import AsyncConnection

from relay.database.schema.diff import TIMER_GRANT_PATTERN, Difference, diff_catalog
from relay.database.schema.history import detect_version
from relay.database.schema.migration import Migration, known_migrations
from relay.database.schema.migrator import MigrationConnection
from relay.database.schema.objects import objects_setting
from relay.database.schema.preflight import check_user_privileges, preflight
from relay.database.schema.single_login import strip_role_statements
from relay.database.schema.upgrade import record_statement, table_lock_statements
from relay.database.statements import SQL
from relay.errors import SchemaError

_TABLES_WITH_TRIGGER_MODES = frozenset({"job", "operation", "replay"})


async def find_unrecorded_migrations(
    worker: MigrationConnection, migrations: Sequence[Migration], recorded: Collection[int]
) -> Sequence[Migration]:
    """Returns the migrations that built schema outbox but have no row in outbox.migration.

    A schema-only dump omits all of these rows. A script from `relay migrate --sql --after` that runs afterwards records
    only its own migrations. Raises SchemaError if rows are missing and the schema, ignoring grants, matches neither
    this version nor an earlier one.
    """
    latest = max(recorded, default=0)
    if recorded and len(recorded) == latest:
        return ()
    rows = await worker.fetch("catalog")
    mismatches = [diff.message for diff in diff_catalog(rows) if diff.kind != "grant" and diff.expected]
    version = detect_version(rows, below=migrations[-1].version) if mismatches else max(latest, migrations[-1].version)
    if version and version >= latest:
        return [m for m in migrations[:version] if m.version not in recorded]
    more = f", and {len(mismatches) - 1} more" if mismatches[1:] else ""
    difference = f"schema outbox differs from what this version's migrations build: {mismatches[0]}{more}"
    remedy = "restore the rows of outbox.migration from the backup"
    if not recorded:
        raise SchemaError(f"outbox.migration has no rows, and {difference}; {remedy}")
    raise SchemaError(
        f"outbox.migration lacks rows before migration {latest}, and {difference}; if a script's --after skipped "
        f"migrations, load the dump into a new database and run `relay migrate` there; otherwise, {remedy}"
    )


async def record_as_applied(
    worker: MigrationConnection, migrations: Sequence[Migration], report: Callable[[str], None]
) -> None:
    """Records these migrations as applied."""
    async with worker.transaction() as connection:
        for migration in migrations:
            await connection.execute(record_statement(migration))
        # The dump also omits the rows of outbox.capture_record.
        await connection.execute(SQL["renew_captures"])
    report(f"recorded {', '.join(m.name for m in migrations)}: schema outbox matches them")


async def restore_grants(worker: MigrationConnection, report: Callable[[str], None]) -> None:
    """Restores any missing grants of this release's schema."""
    lost = [diff.name for diff in await _differences(worker) if diff.is_lost_grant]
    if not lost:
        return
    async with worker.transaction() as connection:
        state = await preflight(connection)
        check_user_privileges(state)
        await _grant(connection, one_login=state.one_login)
        if any(map(TIMER_GRANT_PATTERN.match, lost)):
            await connection.execute(SQL["timer_grants"])
    report("restored the grants of schema outbox")


async def grant_to_roles(worker: MigrationConnection, report: Callable[[str], None]) -> None:
    """Converts a single-login installation to one with roles. The schema must be current, and the roles must exist."""
    async with worker.transaction() as connection:
        check_user_privileges(await preflight(connection))
        await connection.execute(b"DROP TABLE outbox.one_login")
        await _grant(connection, one_login=False)
        await connection.execute(SQL["timer_grants"])
    report("granted outbox_producer, outbox_relay and outbox_reader their privileges")


async def _grant(connection: AsyncConnection, *, one_login: bool) -> None:
    await connection.execute(SQL["set_objects_setting"], {"objects": objects_setting(known_migrations()[-1].version)})
    await connection.execute(strip_role_statements(SQL["grants"]) if one_login else SQL["grants"])
    await connection.execute(SQL["forwarder_grants"])


async def restore_trigger_mode(worker: MigrationConnection, report: Callable[[str], None]) -> None:
    """Restores the trigger firing modes that `pg_restore --disable-triggers` resets."""
    async with worker.transaction() as connection:
        state = await preflight(connection)
        if not state.lost_trigger_modes:
            return
        check_user_privileges(state)
        locks = table_lock_statements(_TABLES_WITH_TRIGGER_MODES, set())
        await connection.execute(b";\n".join([*locks, SQL["trigger_modes"]]))
    for name in state.lost_trigger_modes:
        report(f"restored the mode of the trigger {name}")


async def _differences(worker: MigrationConnection) -> list[Difference]:
    return diff_catalog(await worker.fetch("catalog"))
