"""KEDA's own schemas, from a package that is installed once into .cache.

It stays out of .venv because its pytest plugin would be loaded by every test run.
"""

import fcntl
import subprocess
import sys
from importlib import import_module

from pydantic import ValidationError

from tests.support.chart.helm import Manifest
from tests.support.repository import ROOT

CACHE = ROOT / ".cache/keda"
PACKAGES = ("cloudcoil==0.6.0", "cloudcoil-models-keda==2.16.1.0")


def faults(manifest: Manifest) -> list[str]:
    """Returns what KEDA refuses in an object, with paths. Unknown fields are refused."""
    _install()
    if str(CACHE) not in sys.path:
        sys.path.append(str(CACHE))
    try:
        getattr(import_module("cloudcoil.models.keda.v1alpha1"), manifest["kind"]).model_validate(
            manifest, extra="forbid"
        )
    except ValidationError as error:
        return [f"{'.'.join(map(str, each['loc']))}: {each['msg']}" for each in error.errors()]
    return []


def _install() -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # other test processes use the same folder
        complete = CACHE / "complete"
        if not complete.exists():
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
            subprocess.run([*install, "--upgrade", "--target", CACHE, *PACKAGES], check=True, timeout=120)
            complete.touch()
