"""Comparing a database's schema version with the migrations, and validating migration files."""

from pathlib import Path

import pytest

from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.migration import load_migrations
from relay.errors import SchemaError
from tests.integration.schema.extra_migrations import NAMES, append_migration
from tests.support.queries import value
from tests.support.schema.rows import connected


async def test_version_comparison_reports_a_missing_schema(new_database: str) -> None:
    found = await compare_schema_version(new_database)
    assert (found.status, found.usable) == ("missing", False)
    assert "relay migrate" in found.message


async def test_version_comparison_does_not_create_the_schema(new_database: str) -> None:
    await compare_schema_version(new_database)
    async with connected(new_database) as connection:
        assert await value(connection, "SELECT to_regnamespace('outbox') IS NULL")


async def test_version_comparison_lists_the_missing_migrations(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:2])
    found = await compare_schema_version(new_database)
    assert (found.status, found.usable) == ("behind", False)
    assert all(name in found.message for name in NAMES[2:])


async def test_checksum_mismatch_stops_migrate_with_the_name_of_the_migration(copy: str) -> None:
    async with connected(copy) as connection:
        await connection.execute("UPDATE outbox.migration SET checksum = 'other' WHERE version = 2")
    found = await compare_schema_version(copy)
    assert (found.status, found.usable) == ("changed", False)
    with pytest.raises(SchemaError, match=NAMES[1]):
        await migrate(copy, append_migration("CREATE TABLE outbox.extra ();"))
    async with connected(copy) as connection:
        assert await value(connection, "SELECT to_regclass('outbox.extra') IS NULL")


@pytest.mark.parametrize("may_run", [True, False], ids=["usable", "not usable"])
async def test_newer_schema_is_usable_only_if_its_migrations_allow_old_replicas(
    copy: str, may_run: bool  # noqa: FBT001
) -> None:  # fmt: skip
    async with connected(copy) as connection:
        await connection.execute(
            "INSERT INTO outbox.migration (version, name, checksum, old_replicas_may_run)"
            " VALUES (98, '0098_harmless', 'x', true), (99, '0099_newer', 'x', %s)",
            [may_run],
        )
    found = await compare_schema_version(copy)
    assert (found.status, found.usable) == ("ahead", may_run)
    assert "0099_newer" in found.message
    assert NAMES[-1] in found.message


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("1_job.sql", "-- old replicas: may run\n-- transaction: one\n", "1_job.sql"),
        ("0001_job.sql", "-- old replicas: may run\n", "transaction: one"),
        ("0001_job.sql", "-- old replicas: perhaps\n-- transaction: one\n", "old replicas"),
        ("0002_job.sql", "-- old replicas: may run\n-- transaction: none\n", "without a gap"),
    ],
)
def test_migration_file_with_an_invalid_name_or_header_is_rejected(
    tmp_path: Path, name: str, text: str, message: str
) -> None:
    (tmp_path / name).write_text(text)
    with pytest.raises(SchemaError, match=message):
        load_migrations(tmp_path)


def test_migration_header_sets_old_replicas_may_run_and_transactional(tmp_path: Path) -> None:
    (tmp_path / "0001_a.sql").write_text("-- old replicas: must stop\n-- transaction: none\n")
    (tmp_path / "0002_b.sql").write_text("-- old replicas: may run\n-- transaction:  one\n")
    (tmp_path / "README.md").write_text("")
    found = [(m.version, m.name, m.old_replicas_may_run, m.transactional) for m in load_migrations(tmp_path)]
    assert found == [(1, "0001_a", False, False), (2, "0002_b", True, True)]
