"""Reads the SQL functions from `schema/*.sql`, their only source, and selects the ones that an upgrade must replace.

functions.txt, which `make generate` writes, records the migration that last changed each function. An upgrade replaces
only the functions that changed in its pending migrations, because it may be blocking producers at that point.
"""

import functools
import hashlib
import importlib.resources
import re
from dataclasses import dataclass

from relay.database.schema.migration import known_migrations, schema_folder

#: Migrations up to this version contain function bodies. Later migrations rely on `changed_functions`.
LAST_VERSION_WITH_BODIES = 89

# A function's body is either dollar-quoted or a RETURN expression.
_FUNCTION = re.compile(
    rb"^CREATE FUNCTION (?P<definition>(?P<name>[\w.]+).*?^(?:AS (?P<quote>\$\w*\$).*?^(?P=quote)|    RETURN [^;]*));",
    re.MULTILINE | re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class Function:
    """The current definition of a function. `version` is the migration that introduces this definition."""

    name: str
    digest: str
    version: int
    statement: bytes


@functools.cache
def load_functions() -> tuple[Function, ...]:
    """Returns the functions ordered by file name, and then by their position in the file.

    A definition that functions.txt does not list yet belongs to the latest migration.
    """
    lines = (importlib.resources.files("relay.database.schema") / "functions.txt").read_text().splitlines()
    versions = {digest: int(version) for _, digest, version in map(str.split, lines)}
    files = sorted((f for f in schema_folder().iterdir() if f.name.endswith(".sql")), key=lambda f: f.name)
    functions = []
    for match in (match for file in files for match in _FUNCTION.finditer(file.read_bytes())):
        digest = hashlib.sha256(match["definition"]).hexdigest()[:12]
        version = versions.get(digest, known_migrations()[-1].version)
        statement = b"CREATE OR REPLACE FUNCTION " + match["definition"]
        functions.append(Function(match["name"].decode(), digest, version, statement))
    return tuple(functions)


def changed_functions(after: int, last: int) -> list[Function]:
    """Returns the functions that must be replaced when a schema goes from version `after` to version `last`."""
    return [f for f in load_functions() if max(after, LAST_VERSION_WITH_BODIES) < f.version <= last]
