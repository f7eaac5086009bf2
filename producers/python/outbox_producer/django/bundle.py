"""The relay's migration scripts, which hatch_build.py adds to the package as bundle.json."""

import functools
import json
import subprocess
import sys
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path

from django.core.management import CommandError


@dataclass(frozen=True, slots=True, repr=False)
class Bundle:
    """The output of export_schema.py."""

    preflight: str
    migration_lock: str
    parts: list[str]
    create_schema_part: int
    with_roles: list[list[int]]
    without_roles: list[list[int]]

    @property
    def version(self) -> int:
        """The number of the latest migration."""
        return len(self.with_roles)

    def script(self, after: int, *, one_login: bool, schema_exists: bool) -> str:
        """Returns the SQL that upgrades the schema from version `after`, as printed by `relay migrate --sql --after`.

        If `one_login` is true, the script installs the schema without the relay's roles.
        """
        indexes = (self.without_roles if one_login else self.with_roles)[after]
        # CREATE SCHEMA IF NOT EXISTS requires the CREATE privilege even if the schema exists.
        omitted = self.create_schema_part if schema_exists else None
        return "\n\n".join(self.parts[index] for index in indexes if index != omitted) + "\n"


@functools.cache
def load_bundle() -> Bundle:
    """Reads the packaged bundle. In a checkout, exports the current migrations instead."""
    packaged = files("outbox_producer.django") / "bundle.json"
    if packaged.is_file():
        return Bundle(**json.loads(packaged.read_bytes()))
    exporter = Path(__file__).parents[2] / "export_schema.py"
    if not exporter.is_file():
        raise CommandError(
            "outbox-producer was built without the relay's migrations; reinstall it from a Git URL or a complete clone"
        )
    return Bundle(**json.loads(subprocess.check_output([sys.executable, "-ISB", exporter])))  # noqa: S603
