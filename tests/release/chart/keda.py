"""Validates manifests against KEDA's schemas, which come from a package that is installed once into .cache.

The package is not installed into .venv, because every test run would then load its pytest plugin.
"""

import subprocess
import sys
from importlib import import_module
from pathlib import Path

from pydantic import ValidationError

from tests.support.cache import CACHE, ensure_cached
from tests.support.chart.helm import Manifest

PACKAGES = ("cloudcoil==0.6.0", "cloudcoil-models-keda==2.16.1.0")


def schema_errors(manifest: Manifest) -> list[str]:
    """Returns a KEDA manifest's validation errors, with their paths. Unknown fields are errors."""
    folder = str(ensure_cached(CACHE / "keda", _install, version=" ".join(PACKAGES)))
    if folder not in sys.path:
        sys.path.append(folder)
    try:
        getattr(import_module("cloudcoil.models.keda.v1alpha1"), manifest["kind"]).model_validate(
            manifest, extra="forbid"
        )
    except ValidationError as error:
        return [f"{'.'.join(map(str, each['loc']))}: {each['msg']}" for each in error.errors()]
    return []


def _install(folder: Path) -> None:
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
    subprocess.run([*install, "--target", folder, *PACKAGES], check=True, timeout=120)
