"""Which objects in schema outbox are the relay's, after each migration. `make generate` writes objects.txt."""

import functools
import importlib.resources
from typing import NamedTuple


class SchemaObject(NamedTuple):
    """The first two columns of objects.sql."""

    kind: str
    name: str


# `relay migrate` creates these itself, and no migration file does.
_OF_RUNNER = frozenset(SchemaObject("relation", name) for name in ("migration", "migration_pkey", "one_login"))


def objects_at(version: int) -> frozenset[SchemaObject]:
    """Returns the objects that exist after this migration, without the parts that a table was created with."""
    return _OF_RUNNER | {each for each, since, until in _lives() if since <= version and not 0 < until <= version}


def created_by(version: int) -> frozenset[SchemaObject]:
    """Returns the objects that this migration creates."""
    return frozenset(each for each, since, _ in _lives() if since == version)


def objects_setting(version: int) -> str:
    """Returns the value of the setting `outbox.objects`, for set_objects_setting.sql."""
    return ";".join(sorted(each.name for each in objects_at(version) if each.kind in {"relation", "function"}))


@functools.cache
def _lives() -> list[tuple[SchemaObject, int, int]]:
    """Returns each object with the migration that creates it, and the one that drops it or 0."""
    lines = (importlib.resources.files("relay.database.schema") / "objects.txt").read_text().splitlines()
    rows = (line.split("\t") for line in lines)
    return [(SchemaObject(kind, name), int(since), int(until)) for kind, name, since, until in rows]
