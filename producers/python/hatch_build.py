"""Adds the relay's migrations to the wheel and the sdist, so that the repository needs no second copy."""

import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

BUNDLE = "outbox_producer/django/bundle.json"


class BundleHook(BuildHookInterface):
    """Build hook that adds the output of export_schema.py to the package as bundle.json."""

    _folder: tempfile.TemporaryDirectory[str] | None = None

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        # An sdist already contains the bundle, and an editable installation exports it on demand.
        if version == "editable" or (root / BUNDLE).exists():
            return
        if not (root / "../../schema/migrations").is_dir():
            # A copy of this directory alone must remain installable for applications that do not use Django.
            self.app.display_warning("schema/migrations is missing, so the Django app cannot install the outbox schema")
            return
        self._folder = tempfile.TemporaryDirectory()
        file = Path(self._folder.name, "bundle.json")
        file.write_bytes(subprocess.check_output([sys.executable, "-ISB", root / "export_schema.py"]))  # noqa: S603
        build_data["force_include"][str(file)] = BUNDLE

    def finalize(self, *_: object) -> None:
        if self._folder:
            self._folder.cleanup()
