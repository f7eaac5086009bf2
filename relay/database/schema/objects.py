"""Lists the relay's objects in schema outbox at each migration, from objects.txt, which `make generate` writes."""

import functools
import importlib.resources
from typing import NamedTuple


class SchemaObject(NamedTuple):
    """The kind and name of a database object, as returned by objects.sql."""

    kind: str
    name: str


# The objects that `relay migrate` creates directly rather than through a migration file.
_RUNNER_OBJECTS = frozenset(SchemaObject("relation", name) for name in ("migration", "migration_pkey", "one_login"))


def objects_at(version: int) -> frozenset[SchemaObject]:
    """Returns the objects that exist after migration `version`.

    Columns, constraints and triggers that were created together with their table are not listed separately.
    """
    return _RUNNER_OBJECTS | {
        obj for obj, since, until in _lifespans() if since <= version and not 0 < until <= version
    }


def created_by(version: int) -> frozenset[SchemaObject]:
    """Returns the objects that this migration creates."""
    return frozenset(obj for obj, since, _ in _lifespans() if since == version)


def objects_setting(version: int) -> str:
    """Returns the relay's relation and function names at `version`, formatted for the setting `outbox.objects`."""
    return ";".join(sorted(obj.name for obj in objects_at(version) if obj.kind in {"relation", "function"}))


@functools.cache
def _lifespans() -> list[tuple[SchemaObject, int, int]]:
    """Returns (object, version that creates it, version that drops it) tuples. The last is 0 if it is never dropped."""
    lines = (importlib.resources.files("relay.database.schema") / "objects.txt").read_text().splitlines()
    rows = (line.split("\t") for line in lines)
    return [(SchemaObject(kind, name), int(since), int(until)) for kind, name, since, until in rows]
