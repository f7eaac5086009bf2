"""Finds the SQL statements that the growth test must run, and lists the exemptions with their reasons."""

import re
from pathlib import Path

import relay
from relay.database.statements import FRAGMENTS, SQL
from tests.support.repository import ROOT

_TABLES = r"outbox\.(?:job|attempt|delivery)\b"
_FUNCTION = re.compile(r"CREATE (?:OR REPLACE )?FUNCTION (outbox\.\w+)\(.*?\$\$(.*?)\$\$", re.DOTALL)
_PACKAGE = Path(relay.__file__).parent

#: Keyed by the path of a directory or file within `relay`, without the file extension.
NOT_RUN = {
    "database/sql/migrate": "Migrations are exempt.",
    "database/sql/compression/compression_disable": "It changes only the catalog.",
    "database/sql/compression/compression_enable": "It changes only the catalog.",
    "database/sql/endpoints/endpoint_indexes": "It reads only the catalog.",
    "database/sql/endpoints/index_job_endpoint_due": "Migrations are exempt.",
    "database/sql/endpoints/index_job_tenant": "Migrations are exempt.",
    "operator/captures/sql/capture_forget": "It names outbox.job only to check a privilege.",
    "operator/captures/sql/query_capture_add": "It names outbox.job only to check its policies.",
    "operator/timeline/timeline_inserted_at": "It reads one row by id, and only while job_entity is missing.",
    "testing/sql": "The pytest plugin runs them in the database of an application's tests.",
}


def _code(text: str) -> str:
    return re.sub(r"--.*", "", text)


def _on_jobs() -> re.Pattern[str]:
    """Returns a regex that matches the job tables, or a call to a function that uses them directly or indirectly."""
    bodies = dict(_FUNCTION.findall("".join(_code(each.read_text()) for each in ROOT.glob("schema/*.sql"))))
    pattern, found = re.compile(_TABLES), set()
    while more := {name for name, body in bodies.items() if pattern.search(body)} - found:
        found |= more
        pattern = re.compile("|".join([_TABLES, *(re.escape(f"{name}(") for name in found)]))
    return pattern


def _paths() -> dict[str, str]:
    pattern = _on_jobs()
    found = {}
    for file in _PACKAGE.rglob("*.sql"):
        # The loaded statement includes its fragments, which may be the only part that names a table.
        text = SQL[file.stem].decode() if file.stem in SQL else file.read_text()
        if file.stem not in FRAGMENTS and pattern.search(_code(text)):
            found[file.relative_to(_PACKAGE).with_suffix("").as_posix()] = file.stem
    return found


#: Maps the path of each statement that uses the job tables to the statement's name.
JOB_STATEMENTS = _paths()
MEASURED = {name for name in JOB_STATEMENTS.values() if name in SQL}


def find_unindexed_ranges() -> list[str]:
    """Returns the files that query first attempts in a form that job_due cannot serve; see docs/development.md."""
    files = [*_PACKAGE.rglob("*.sql"), *ROOT.glob("schema/*.sql")]
    return [each.name for each in files if re.search(r"attempts > 0\) = false", _code(each.read_text()))]


def find_exemption(path: str) -> str | None:
    """Returns the key of NOT_RUN that covers a statement."""
    return next((each for each in NOT_RUN if f"{path}/".startswith(f"{each}/")), None)
