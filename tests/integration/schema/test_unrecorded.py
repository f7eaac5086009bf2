"""`relay migrate` fills in missing `outbox.migration` rows, as after a schema-only restore and a scripted upgrade."""

import psycopg
import pytest

from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script
from relay.errors import SchemaError


def execute(dsn: str, statements: str) -> None:
    with psycopg.connect(dsn) as connection:
        connection.execute(statements.encode())


async def test_migrate_records_missing_migrations_after_a_scripted_upgrade(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:62])
    execute(new_database, "TRUNCATE outbox.migration;" + build_script(62))
    assert await migrate(new_database) == [each.name for each in load_migrations()[:62]]
    assert (await compare_schema_version(new_database)).status == "same"


async def test_migrate_records_missing_early_migrations_and_applies_the_pending_ones(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:62])
    execute(new_database, "DELETE FROM outbox.migration WHERE version <= 60")
    assert await migrate(new_database) == [each.name for each in (*load_migrations()[:60], *load_migrations()[62:])]
    assert (await compare_schema_version(new_database)).status == "same"


async def test_migrate_rejects_a_schema_whose_upgrade_script_skipped_a_migration(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:61])
    execute(new_database, "TRUNCATE outbox.migration;" + build_script(62))
    with pytest.raises(SchemaError, match=r"differs from .* is missing.*--after"):
        await migrate(new_database)


async def test_missing_migration_records_are_reported_as_unrecorded(copy: str) -> None:
    execute(copy, "DELETE FROM outbox.migration WHERE version <= 62")
    assert "no record of 0001_job to 0062_last_delivery" in (await compare_schema_version(copy)).message
