"""Finds the differences between a database's schema and what the migrations build."""

import importlib.resources
import re
from collections.abc import Iterable
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.database.schema.migration import known_migrations
from relay.database.schema.objects import SchemaObject, objects_at

# catalog.sql has only a hash of their definitions, which is not worth showing.
_HASHED = frozenset({"function", "view"})
# Only a database with objects that depend on a replaced function has such a function; see create_forwarder.sql.
_FORWARDER = re.compile(r"\boutbox\.\w+_before_\d{4}\(")
_ONE_LOGIN = ("table", "one_login")
#: An administrator may revoke these grants, since no policy checks a timer.
TIMER_GRANT_PATTERN = re.compile(r"to outbox_producer on outbox\.(un)?schedule\(")
# Producers got this grant in the same release. A restore loses all or none, so it tells a REVOKE from a loss.
_WITH_TIMERS = ("grant", "to outbox_producer on outbox.default_priority()")
CAPTURE_OBJECT_PATTERN = re.compile(r"(^| on )outbox_capture(\.|$)")


@dataclass(frozen=True, slots=True)
class Difference:
    """An object whose definition differs. `wanted` is None if it should not exist, `found` if it does not."""

    kind: str
    name: str
    expected: str | None
    actual: str | None

    @property
    def is_lost_grant(self) -> bool:
        """Whether a restore explains it: all or part of a grant is missing, or PUBLIC may call a function."""
        if self.kind != "grant":
            return False
        if self.expected is None:
            name = self.name.removeprefix("to PUBLIC on ")
            version = known_migrations()[-1].version
            return name.startswith("outbox_capture") or SchemaObject("function", name) in objects_at(version)
        return not set(self.expected.split(", ")) <= set((self.actual or "").split(", "))

    @property
    def message(self) -> str:
        """Says what differs."""
        label = f"{self.kind} {self.name}"
        if self.actual is None:
            return f"{label} is missing" + ("" if self.kind in _HASHED else f": {self.expected}")
        if self.expected is None:
            return f"{label} is not part of the relay's schema" + ("" if self.kind in _HASHED else f": {self.actual}")
        if self.kind in _HASHED:
            return f"{label} differs from the definition in this version"
        return f"{label} is `{self.actual}`, not `{self.expected}`"


async def diff_schema(database: Database) -> list[Difference]:
    """Returns the differences, ordered by kind and name. The database must have this version's migrations.

    Needs no privilege.
    """
    _, rows = await database.transact(("catalog_settings", {}), ("catalog", {}))
    return diff_catalog(rows)


def diff_catalog(rows: Iterable[tuple[object, ...]]) -> list[Difference]:
    """Returns the differences between the rows of catalog.sql and catalog.txt."""
    found = {
        (str(kind), str(name)): str(definition) for kind, name, definition in rows if not _FORWARDER.search(str(name))
    }
    wanted = _catalog()
    if found.pop(_ONE_LOGIN, None):
        wanted = {key: each for key, each in wanted.items() if not key[1].startswith("to outbox_")}
    if _WITH_TIMERS in found:
        wanted = {key: each for key, each in wanted.items() if key in found or not TIMER_GRANT_PATTERN.match(key[1])}
    # The first capture fills its schema, which an administrator may have created before.
    has_captured = any(kind == "function" and CAPTURE_OBJECT_PATTERN.search(name) for kind, name in found)
    return [
        Difference(*key, wanted.get(key), found.get(key))
        for key in sorted(wanted.keys() | found.keys())
        if wanted.get(key) != found.get(key) and (has_captured or not CAPTURE_OBJECT_PATTERN.search(key[1]))
    ]


def _catalog() -> dict[tuple[str, str], str]:
    """Returns each definition by (kind, name), as catalog.sql reads it after all migrations and a capture.

    `make generate` writes the file.
    """
    lines = (importlib.resources.files("relay.database.schema") / "catalog.txt").read_text().splitlines()
    return {(kind, name): definition for kind, name, definition in (line.split("\t") for line in lines)}
