"""Infers a schema's migration version from its objects, using history.txt, which `make generate` writes."""

import functools
import hashlib
import importlib.resources
from collections.abc import Iterable

from relay.database.schema.diff import CAPTURE_OBJECT_PATTERN


def catalog_digests(rows: Iterable[tuple[object, ...]]) -> set[tuple[str, str]]:
    """Returns a (name hash, definition hash) pair for each row of catalog.sql.

    Skips grants, which a restored database may lack, and objects that are created only by the first capture.
    """
    return {
        (_digest(f"{kind} {name}"), _digest(str(definition)))
        for kind, name, definition in rows
        if kind != "grant" and not CAPTURE_OBJECT_PATTERN.search(str(name))
    }


def recorded_digests(version: int) -> set[tuple[str, str]]:
    """Returns the `catalog_digests` of a schema at this version."""
    return {digests for digests, since, until in _lifespans() if since <= version and not 0 < until <= version}


def detect_version(rows: Iterable[tuple[object, ...]], *, below: int) -> int | None:
    """Returns the highest version less than `below` whose objects exactly match these rows of catalog.sql, or None."""
    names = {name for (name, _), *_ in _lifespans()}
    actual = {digests for digests in catalog_digests(rows) if digests[0] in names}
    return next((version for version in range(below - 1, 0, -1) if actual == recorded_digests(version)), None)


@functools.cache
def _lifespans() -> list[tuple[tuple[str, str], int, int]]:
    """Returns (hashes, version that introduces them, version that ends them) tuples. The last is 0 if still current."""
    lines = (importlib.resources.files("relay.database.schema") / "history.txt").read_text().splitlines()
    return [((name, definition), int(since), int(until)) for name, definition, since, until in map(str.split, lines)]


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]
