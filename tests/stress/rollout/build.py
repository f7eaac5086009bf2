"""Builds a fake next release of the relay: a copy of this one with a new version number and one more migration."""

import re
import shutil
from pathlib import Path

import relay
from relay.database.schema.migration import load_migrations

ROOT = Path(relay.__file__).parents[1]
VERSION = "0.2.0.next"
NAME = f"{len(load_migrations()) + 1:04}_next"

MIGRATION = """\
-- A column that the next version has, and this one does not know.
--
-- why:          a rollout is tried with it
-- locks:        ACCESS EXCLUSIVE on outbox.job for a moment
-- old replicas: {old_replicas}
-- transaction:  one

ALTER TABLE outbox.job ADD COLUMN next text;
"""


def build_next_version(folder: Path, *, old_replicas: str) -> Path:
    """Builds the next version in `folder` and returns the path to use as PYTHONPATH.

    `old_replicas` is the value of the `old replicas` field in the new migration's header.
    """
    shutil.copytree(ROOT / "relay", folder / "relay", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copytree(ROOT / "schema", folder / "schema")
    init = folder / "relay" / "__init__.py"
    init.write_text(re.sub(r'__version__ = ".*"', f'__version__ = "{VERSION}"', init.read_text()))
    (folder / "schema/migrations" / f"{NAME}.sql").write_text(MIGRATION.format(old_replicas=old_replicas))
    return folder
