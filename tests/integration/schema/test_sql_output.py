"""Other tools can apply the output of `relay migrate --sql`, and leave nothing to migrate."""

import re
import subprocess
from pathlib import Path
from typing import Any

import psycopg
import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import MetaData, create_engine, text

from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.migration import load_migrations
from tests.integration.schema.catalog import catalog
from tests.integration.schema.extra_migrations import NAMES
from tests.integration.schema.migrating import psql
from tests.support.command import run_relay_sync
from tests.support.markdown import snippet
from tests.support.postgres_versions import ONLY_STANDARD_STRINGS
from tests.support.queries import value
from tests.support.schema.rows import connected


def script(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the command without configuration and database."""
    return run_relay_sync(["migrate", "--sql", *arguments], {"PATH": ""})


@pytest.fixture(scope="module")
def everything() -> str:
    """The complete script."""
    return script().stdout


async def assert_as_migrated(dsn: str, copy: str) -> None:
    """Asserts that nothing is left to migrate, and that the schema equals a migrated one."""
    assert (await compare_schema_version(dsn)).status == "same"
    assert await migrate(dsn) == []
    async with connected(dsn) as scripted, connected(copy) as fresh:
        assert await catalog(scripted) == await catalog(fresh)


async def test_psql_applies_it(new_database: str, copy: str, everything: str) -> None:
    done = psql(new_database, everything)
    assert (done.returncode, done.stderr) == (0, "")
    await assert_as_migrated(new_database, copy)


async def test_a_first_installation_works_without_a_transaction(new_database: str, copy: str, everything: str) -> None:
    assert psql(new_database, f"COMMIT;\n{everything}").returncode == 0
    await assert_as_migrated(new_database, copy)


async def test_settings_of_the_role_do_not_affect_the_script(new_database: str, copy: str, everything: str) -> None:
    async with connected(new_database) as connection:
        if connection.info.server_version >= ONLY_STANDARD_STRINGS:
            pytest.skip("this PostgreSQL has only standard strings")
        name = new_database.rpartition("/")[2]
        await connection.execute(f"ALTER DATABASE {name} SET standard_conforming_strings = off".encode())
        await connection.execute(f"ALTER DATABASE {name} SET escape_string_warning = off".encode())
    done = psql(new_database, everything)
    assert (done.returncode, done.stderr) == (0, "")
    async with connected(new_database) as connection:
        await connection.execute(f"ALTER DATABASE {name} RESET ALL".encode())
    await assert_as_migrated(new_database, copy)


async def test_alembic_applies_it_and_leaves_it_alone(
    new_database: str, copy: str, everything: str, tmp_path: Path
) -> None:
    parts = conninfo_to_dict(new_database)
    engine = create_engine(f"postgresql+psycopg://postgres@{parts['host']}:{parts['port']}/{parts['dbname']}")
    (tmp_path / "outbox.sql").write_text(everything)
    with engine.begin() as connection:
        revision: dict[str, Any] = {"__file__": str(tmp_path / "revision.py")}
        exec(snippet("schema/README.md", "alembic"), revision)  # noqa: S102
        with Operations.context(MigrationContext.configure(connection)):
            revision["upgrade"]()
        exec(snippet("schema/README.md", "filters"), revision)  # noqa: S102
        context = MigrationContext.configure(connection, opts={"include_schemas": True, **revision["filters"]})
        assert compare_metadata(context, MetaData()) == []
    engine.dispose()
    await assert_as_migrated(new_database, copy)


async def test_a_second_run_is_refused_and_changes_nothing(new_database: str, copy: str, everything: str) -> None:
    assert psql(new_database, everything).returncode == 0
    again = psql(new_database, everything)
    assert again.returncode != 0
    assert "mark the script as applied in your tool" in again.stderr
    await assert_as_migrated(new_database, copy)


@pytest.mark.parametrize("after", ["0", "2", "4", str(len(NAMES) - 1)])
async def test_a_script_for_another_schema_names_the_one_that_fits(new_database: str, after: str) -> None:
    await migrate(new_database, load_migrations()[:3])
    assert "write the script with --after 3" in psql(new_database, script("--after", after).stdout).stderr


async def test_it_continues_a_restored_schema_that_has_no_rows(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:3])
    assert psql(new_database, "TRUNCATE outbox.migration").returncode == 0
    assert psql(new_database, script("--after", "3").stdout).returncode == 0


def test_all_migrations_come_after_a_negative_number(everything: str) -> None:
    assert script("--after", "-1").stdout == everything


async def test_it_continues_after_the_migrations_of_a_database(new_database: str, copy: str) -> None:
    await migrate(new_database, load_migrations()[:3])
    assert psql(new_database, script("--after", "3").stdout).returncode == 0
    await assert_as_migrated(new_database, copy)


async def test_a_script_that_fails_leaves_nothing_behind(new_database: str, everything: str) -> None:
    assert psql(new_database, everything + "SELECT 1 / 0;").returncode != 0
    async with connected(new_database) as connection:
        assert await value(connection, "SELECT to_regnamespace('outbox') IS NULL")


async def test_the_owner_of_a_database_may_run_it(new_database: str, everything: str) -> None:
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute("CREATE ROLE scripted LOGIN")
        connection.execute(f"ALTER DATABASE {conninfo_to_dict(new_database)['dbname']} OWNER TO scripted".encode())
    done = psql(new_database.replace("postgres@", "scripted@"), everything)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("after", ["0", "3"])
def test_its_header_names_the_further_step_for_endpoints(after: str) -> None:
    header, _, _ = script("--after", after).stdout.partition("\n\n")
    assert all(line.startswith("--") for line in header.splitlines())
    assert "section endpoints, also run `relay migrate`" in header


def test_a_script_without_migrations_is_refused() -> None:
    done = script("--after", str(len(NAMES)))
    assert (done.returncode, done.stdout) == (4, "")
    assert done.stderr == f"relay: no migration after {len(NAMES)}: the latest in this version is {NAMES[-1]}\n"


def test_it_contains_no_placeholders_of_migration_tools(everything: str) -> None:
    assert "${" not in everything
    assert not text(everything).compile().params


def test_the_script_has_nothing_that_jdbc_takes_for_a_parameter_or_an_escape(everything: str) -> None:
    unquoted = re.sub(r"""--.*|'[^']*'|"[^"]*"|(\$\w*\$)(?s:.*?)\1""", "", everything)
    assert "CREATE TABLE" in unquoted
    assert re.findall(".*[?{].*", unquoted) == []
    assert "${" not in everything  # a placeholder of Flyway and Liquibase
