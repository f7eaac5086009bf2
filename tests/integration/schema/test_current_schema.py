"""The files schema/*.sql build the same schema as the migrations.

The tests compare the pg_dump output of the two databases, so they need no list of the object types to check.
"""

import difflib
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from relay.database.statements import SQL
from tests.support.markdown import ROOT, table, text
from tests.support.postgres import Postgres
from tests.support.schema.dump_restore import run_pg_program

#: Maps each object's type and name to the lines of its definition.
Dump = dict[str, list[str]]

# The table in schema/README.md lists the files in dependency order.
FILES = re.findall(r"\[`(\w+\.sql)`\]", " ".join(row[0] for row in table("schema/README.md", "file")))

# Deliberate schema changes of each kind, keyed by the object that the comparison must report.
MISTAKES = {
    "TABLE extra": "CREATE TABLE outbox.extra ()",
    # Changes only the column order.
    "TABLE sample": "ALTER TABLE outbox.sample DROP taken_by, ADD taken_by text NOT NULL",
    "TABLE replay": "ALTER TABLE outbox.replay ALTER collected SET DEFAULT true",
    "TABLE replay_job": "ALTER TABLE outbox.replay_job ALTER answer TYPE varchar",
    "TABLE attempt": "ALTER TABLE outbox.attempt DROP CONSTRAINT attempt_response_is_at_most_4_kib",
    "TABLE traffic": "ALTER TABLE outbox.traffic SET (fillfactor = 71)",
    "TABLE job": "ALTER TABLE outbox.job ALTER payload SET STORAGE EXTERNAL",
    "SEQUENCE job_id_seq": "ALTER TABLE outbox.job ALTER id SET CACHE 2",
    "INDEX job_dead": "DROP INDEX outbox.job_dead",
    "TRIGGER replay replay_tell": "ALTER TABLE outbox.replay DISABLE TRIGGER replay_tell",
    "FUNCTION write_replay_event()": "UPDATE pg_proc SET prosrc = prosrc || '--' WHERE proname = 'write_replay_event'",
    "FUNCTION write_pause_event()": "ALTER FUNCTION outbox.write_pause_event RESET timezone",
    "FUNCTION write_failure_event()": "ALTER FUNCTION outbox.write_failure_event SECURITY INVOKER",
    "COMMENT COLUMN job.id": "COMMENT ON COLUMN outbox.job.id IS 'Another text.'",
    "ACL TABLE operation": "GRANT DELETE ON outbox.operation TO outbox_relay",
    "ACL COLUMN job.id": "REVOKE SELECT (id) ON outbox.job FROM outbox_producer",
    "ACL FUNCTION needed_since()": "GRANT EXECUTE ON FUNCTION outbox.needed_since TO PUBLIC",
    "ROLES": "ALTER ROLE outbox_reader LOGIN",
}

# The migrations have already created the roles in this cluster, so the roles from schema/*.sql get this prefix.
_PREFIX = "shown_"
_HEADING = re.compile(r"^--\n-- Name: (.*?); Type: (.*?); Schema: .*\n--$", re.MULTILINE)
# Matches empty lines and pg_dump's boilerplate. The \restrict lines contain a random key that differs between dumps.
_FRAME = re.compile(r"(--|-- PostgreSQL database dump complete|\\(un)?restrict .*)?")


class Dumps(NamedTuple):
    migrations: Dump
    files: Dump
    files_with_mistakes: Dump


@pytest.fixture(scope="module")
def dumps(postgres: Postgres, template: str, tmp_path_factory: pytest.TempPathFactory) -> Dumps:
    folder = tmp_path_factory.mktemp("current_schema")
    migrations = dump(postgres, postgres.create_database("from_migrations", template=template), folder)

    dsn = postgres.create_database("from_files")
    apply(postgres, dsn, folder, {name: text(f"schema/{name}") for name in FILES})
    apply(postgres, dsn, folder, {"compression.sql": SQL["compression_enable"].decode()})
    files = dump(postgres, dsn, folder, _PREFIX)

    apply(postgres, dsn, folder, {"mistakes.sql": ";\n".join(MISTAKES.values())})
    return Dumps(migrations, files, dump(postgres, dsn, folder, _PREFIX))


def apply(postgres: Postgres, dsn: str, folder: Path, scripts: dict[str, str]) -> None:
    """Runs SQL scripts with psql, so that error messages include the file name and line number."""
    for name, script in scripts.items():
        (folder / name).write_text(script.replace("outbox_", f"{_PREFIX}outbox_"))
    files = [f"--file={folder / name}" for name in scripts]
    run_pg_program(postgres, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", f"--dbname={dsn}", *files)


def dump(postgres: Postgres, dsn: str, folder: Path, prefix: str = "") -> Dump:
    """Returns the definitions of a database's objects and of the relay's roles, with `prefix` removed from names."""

    def output(name: str, option: str) -> str:
        run_pg_program(postgres, name, option, f"--dbname={dsn}", f"--file={folder / 'dump'}")
        return (folder / "dump").read_text()

    # Ignore the role outbox_endpoints. No migration creates it, but an earlier test in this cluster may have.
    ours = rf"^.* (?:ROLE|TO) {prefix}outbox_(?!endpoints).*$"
    roles = re.findall(ours, output("pg_dumpall", "--roles-only"), re.MULTILINE)
    objects = {"ROLES": [line.replace(f"{prefix}outbox_", "outbox_") for line in roles]}

    _, *parts = _HEADING.split(output("pg_dump", "--schema-only").replace(f"{prefix}outbox_", "outbox_"))
    for name, kind, definition in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        lines = [line for line in definition.splitlines() if not _FRAME.fullmatch(line)]
        # The order of grants is irrelevant.
        objects[f"{kind} {name}"] = sorted(lines) if kind == "ACL" else lines
    return objects


def differences(migrations: Dump, files: Dump) -> dict[str, str]:
    """Returns a unified diff for each object that differs."""
    found = {}
    for name in sorted(migrations.keys() | files.keys()):
        labels = (f"{name} in schema/migrations/", f"{name} in schema/*.sql")
        if lines := list(difflib.unified_diff(migrations.get(name, []), files.get(name, []), *labels, lineterm="")):
            found[name] = "\n".join(lines)
    return found


def test_schema_files_build_the_same_schema_as_the_migrations(dumps: Dumps) -> None:
    if found := differences(dumps.migrations, dumps.files):
        advice = "Edit schema/*.sql to show what the migrations build: add the lines with -, and remove those with +."
        pytest.fail("\n\n".join([advice, *found.values()]), pytrace=False)


def test_schema_comparison_detects_each_kind_of_difference(dumps: Dumps) -> None:
    assert differences(dumps.files, dumps.files_with_mistakes).keys() == MISTAKES.keys()


def test_schema_diff_shows_the_object_name_and_both_versions_of_the_line(dumps: Dumps) -> None:
    lines = differences(dumps.files, dumps.files_with_mistakes)["TABLE replay"].splitlines()
    assert [line for line in lines if line.startswith(("-", "+"))] == [
        "--- TABLE replay in schema/migrations/",
        "+++ TABLE replay in schema/*.sql",
        "-    collected boolean DEFAULT false NOT NULL,",
        "+    collected boolean DEFAULT true NOT NULL,",
    ]


def test_schema_readme_lists_every_sql_file() -> None:
    assert sorted(FILES) == sorted(file.name for file in (ROOT / "schema").glob("*.sql"))
