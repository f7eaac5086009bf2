"""Tells from its objects which migrations a schema has had. `make generate` writes history.txt."""

import hashlib
import importlib.resources
from collections.abc import Iterable

from relay.database.schema.diff import CAPTURE_OBJECT_PATTERN


def catalog_digests(rows: Iterable[tuple[object, ...]]) -> set[tuple[str, str]]:
    """Returns a hash of the name and one of the definition for each row of catalog.sql.

    It leaves out grants, which a restore may lack, and what only the first capture creates.
    """
    return {
        (_digest(f"{kind} {name}"), _digest(str(definition)))
        for kind, name, definition in rows
        if kind != "grant" and not CAPTURE_OBJECT_PATTERN.search(str(name))
    }


def detect_version(rows: Iterable[tuple[object, ...]], *, below: int) -> int | None:
    """Returns the last migration after which the relay's objects are exactly those of these rows of catalog.sql."""
    lines = (importlib.resources.files("relay.database.schema") / "history.txt").read_text().splitlines()
    lives = [
        (name, definition, int(since), int(until) or below) for name, definition, since, until in map(str.split, lines)
    ]
    names = {name for name, *_ in lives}
    found = {each for each in catalog_digests(rows) if each[0] in names}
    for version in range(below - 1, 0, -1):
        if found == {(name, definition) for name, definition, since, until in lives if since <= version < until}:
            return version
    return None


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]
