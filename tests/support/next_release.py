"""Builds a fake next release of the relay: a copy of this one with a new version number and one more migration."""

import re
import shutil
from collections.abc import Mapping
from pathlib import Path

from relay.database.schema.migration import load_migrations
from tests.support.repository import ROOT

VERSION = "0.2.0.next"
NAME = f"{len(load_migrations()) + 1:04}_next"
ADD_COLUMN = "ALTER TABLE outbox.job ADD COLUMN next text;\n"


def build_next_version(
    folder: Path, *, old_replicas: str = "may run", sql: str = ADD_COLUMN, edits: Mapping[str, str] | None = None
) -> Path:
    """Builds the next version in `folder` and returns the path to use as PYTHONPATH.

    `old_replicas` is the value of the `old replicas` field in the new migration's header, which `sql` follows. `edits`
    maps text that occurs once in schema/*.sql to its replacement.
    """
    for name in ("relay", "schema"):
        shutil.copytree(ROOT / name, folder / name)
    init = folder / "relay" / "__init__.py"
    init.write_text(re.sub(r'__version__ = ".*"', f'__version__ = "{VERSION}"', init.read_text()))
    header = f"-- old replicas: {old_replicas}\n-- transaction: one\n"
    (folder / "schema/migrations" / f"{NAME}.sql").write_text(header + sql)
    for old, new in (edits or {}).items():
        [file] = [file for file in (folder / "schema").glob("*.sql") for _ in range(file.read_text().count(old))]
        file.write_text(file.read_text().replace(old, new))
    return folder
