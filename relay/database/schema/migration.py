"""Loads the migration files in `schema/migrations/`, and compares them with the migrations applied to a database."""

import functools
import hashlib
import importlib.resources
import re
from dataclasses import dataclass
from importlib.resources.abc import Traversable
from pathlib import Path
from typing import Literal

from relay.errors import SchemaError

_HEADER = re.compile(r"^-- (old replicas|oldest release|transaction): +(.*)$", re.MULTILINE)
# Databases can have an earlier text of migration 79. It differs in two functions, which versions 80 and 90 replace.
_EARLIER_CHECKSUMS = {79: "ae7ea2b4e99397381e33393244968a75335c960e64597bbb8ae0285fe6cf5ded"}


@dataclass(frozen=True)
class Migration:
    """One file of `schema/migrations/`.

    If `transactional` is false, each statement commits separately, as CREATE INDEX CONCURRENTLY requires.

    `oldest_release`, such as "1.21", makes the migration fail while a replica of an older release uses the database.
    """

    version: int
    name: str
    sql: bytes
    old_replicas_may_run: bool
    transactional: bool
    oldest_release: str | None = None

    @functools.cached_property
    def checksum(self) -> str:
        """SHA-256 of the file, in hexadecimal."""
        return hashlib.sha256(self.sql).hexdigest()


@dataclass(frozen=True, slots=True)
class SchemaComparison:
    """How a database's schema compares with the one that this release expects. `usable` means that replicas can run."""

    status: Literal["same", "missing", "behind", "ahead", "changed"]
    message: str
    usable: bool


def load_migrations(folder: Traversable | None = None) -> tuple[Migration, ...]:
    """Returns this version's migrations, ordered by number.

    Raises SchemaError if the name or header of a file breaks the rules in docs/development.md.
    """
    folder = folder or schema_folder() / "migrations"
    files = sorted((f for f in folder.iterdir() if f.name.endswith(".sql")), key=lambda f: f.name)
    migrations = tuple(_parse(file.name, file.read_bytes()) for file in files)
    if [m.version for m in migrations] != list(range(1, len(migrations) + 1)):
        raise SchemaError(f"migrations must be numbered 1 to n without a gap, found {[m.name for m in migrations]}")
    return migrations


@functools.cache
def known_migrations() -> tuple[Migration, ...]:
    """Returns `load_migrations()`, cached because a replica compares migrations each time a sleeping database wakes."""
    return load_migrations()


def schema_folder() -> Traversable:
    """Returns the directory that contains the schema files and the directory `migrations`."""
    # In a wheel, the files are inside the package. In a source checkout, they are next to it.
    packaged = importlib.resources.files("relay") / "_schema"
    return packaged if packaged.is_dir() else Path(__file__).parents[3] / "schema"


def _parse(name: str, sql: bytes) -> Migration:
    number = re.match(r"^(\d{4})_[a-z_]+\.sql$", name)
    header = dict(_HEADER.findall(sql.decode()))
    if number is None or header.get("transaction") not in {"one", "none"}:
        raise SchemaError(f"{name}: needs a name like 0007_word.sql and a header line '-- transaction: one' or 'none'")
    if header.get("old replicas") not in {"may run", "must stop"}:
        raise SchemaError(f"{name}: needs a header line '-- old replicas: may run' or 'must stop'")
    return Migration(
        version=int(number[1]),
        name=name.removesuffix(".sql"),
        sql=sql,
        old_replicas_may_run=header["old replicas"] == "may run",
        transactional=header["transaction"] == "one",
        oldest_release=header.get("oldest release"),
    )


def compare_migrations(rows: list[tuple[int, str, str, bool]], expected: tuple[Migration, ...]) -> SchemaComparison:
    """Compares the recorded migrations (version, name, checksum, old_replicas_may_run) with this version's."""
    known = {m.version: m for m in expected}
    changed = [
        name
        for version, name, checksum, _ in rows
        if version in known and checksum not in {known[version].checksum, _EARLIER_CHECKSUMS.get(version)}
    ]
    if changed:
        return SchemaComparison(
            "changed",
            f"{', '.join(changed)}: the database was migrated with different contents of this file; "
            "never edit a released migration, add a new one",
            usable=False,
        )
    newer = [(name, may_run) for version, name, _, may_run in rows if version not in known]
    if newer:
        usable = all(may_run for _, may_run in newer)
        return SchemaComparison(
            "ahead",
            f"the database has {newer[-1][0]}, this version knows migrations up to {expected[-1].name}; "
            + ("this version may still run against it" if usable else "upgrade this replica before it can run"),
            usable=usable,
        )
    applied = {version for version, *_ in rows}
    missing = [m.name for m in expected if m.version not in applied]
    if missing[1:] and expected[0].version not in applied:
        last = expected[min(applied) - 2] if applied else expected[-1]
        return SchemaComparison(
            "behind",
            f"outbox.migration has no record of {missing[0]} to {last.name}, for example because a schema-only dump "
            "was loaded; run `relay migrate`",
            usable=False,
        )
    if missing:
        return SchemaComparison(
            "behind", f"missing migrations: {', '.join(missing)}; run `relay migrate`", usable=False
        )
    return SchemaComparison("same", f"the schema is at {expected[-1].name}", usable=True)
