"""`make measure` and `make bench`: runs `python -m benchmarks` with the container image's Python version."""

import os
import sys
from pathlib import Path

from tests.support.image_python import has_image_python, image_python, virtualenv
from tests.support.pythons import install
from tests.support.repository import ROOT


def benchmark_python(base: Path) -> str:
    """Returns the interpreter of a virtualenv that is based on `base`, and can run the relay and the benchmarks."""
    python = virtualenv(base, "requirements/dev.txt")
    if not python.with_name("relay").exists():
        install(python, "--no-deps", "--no-build-isolation", "--editable", ROOT)
    return str(python)


def main(arguments: list[str]) -> None:
    """Replaces this process with the benchmark. Listing the benchmarks installs nothing."""
    python = sys.executable
    if arguments and not arguments[0].startswith("-"):
        if has_image_python():
            python = benchmark_python(image_python())
        else:
            print("using the Python of .venv; install micromamba to measure the image's version", file=sys.stderr)
    os.execv(python, [python, "-m", "benchmarks", *arguments])  # noqa: S606 - needs no shell


if __name__ == "__main__":
    main(sys.argv[1:])
