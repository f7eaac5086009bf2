"""The moto server, which emulates SQS for the recipe in docs/produce/bodies.md."""

import subprocess
import sys
from pathlib import Path

from tests.support.cache import CACHE, ensure_cached
from tests.support.pip_install import install

# The extra `server` would also install the dependencies of every other emulated service.
MOTO = ("moto[sqs]==5.2.7", "flask", "flask-cors")
#: A fixed port is safe, because nothing else in the network namespace uses it.
MOTO_PORT = 5055


def install_moto() -> Path:
    """Installs moto in its own virtual environment on first use, and returns that environment's interpreter."""

    def create(folder: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
        install(folder / "bin/python", *MOTO)

    return ensure_cached(CACHE / "moto", create, version="\n".join((sys.version, *MOTO))) / "bin/python"


def moto() -> list[str]:
    """Returns the command that runs moto."""
    return [str(install_moto()), "-I", "-m", "moto.server", "-H", "127.0.0.1", f"-p{MOTO_PORT}"]
