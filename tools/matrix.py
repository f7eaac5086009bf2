"""Runs the database tests on PostgreSQL 14 to 18, and with each installed Python version.

Each Python version gets its own environment in .cache/matrix, which later runs reuse.
"""

import argparse
import os
import re
import subprocess
import time
from collections.abc import Sequence
from itertools import cycle, islice
from pathlib import Path

from tests.support.postgres_versions import binaries
from tests.support.pythons import install, pythons
from tests.support.repository import ROOT

MAJORS = ("14", "15", "16", "17", "18")
#: Most real servers use a linguistic collation that ignores punctuation, unlike the servers in the other tests.
COLLATIONS = {"18": "en-u-ka-shifted"}
OPTIONS = ("-n", "3", "-q", "-m", "not long and not timed")
SUITE = (
    "tests/integration/schema",
    "tests/integration/database",
    "tests/integration/engine",
    "tests/integration/discards",
    "tests/integration/replay",
    "tests/integration/multidb",
    "tests/integration/maintenance",
    "tests/guarantees/test_5_byte_for_byte.py",
    "tests/system/runtime/test_delivery.py",
    "tests/unit/http/test_ca_certificates.py",
)


def environment(name: str, python: Path) -> Path:
    """Creates a virtual environment with all test dependencies, and returns its interpreter."""
    home = ROOT / ".cache/matrix" / re.sub(r"[^0-9a-z.]+", "-", name.lower())
    subprocess.run([python, "-m", "venv", "--without-pip", home], check=True)
    interpreter = home / "bin/python"
    install(interpreter, "--no-deps", "--require-hashes", "-r", ROOT / "requirements/dev.txt")
    install(interpreter, "--no-deps", "--no-build-isolation", "-e", ROOT)
    return interpreter


def pairs(names: Sequence[str], majors: Sequence[str]) -> list[tuple[str, str]]:
    """Returns the fewest (Python, PostgreSQL) pairs that include every version of both."""
    return list(islice(zip(cycle(names), cycle(majors)), max(len(names), len(majors))))


def main() -> int:
    """Runs the tests for each pair in sequence and prints one line per pair. Returns 1 if any pair failed."""
    parser = argparse.ArgumentParser(prog="python -m tools.matrix", description=__doc__)
    parser.add_argument("--majors", nargs="+", default=MAJORS, metavar="MAJOR")
    parser.add_argument("--tests", nargs="+", default=SUITE, metavar="TESTS")
    parser.add_argument("--quick", action="store_true", help="only the oldest PostgreSQL, with the newest Python")
    arguments = parser.parse_args()
    failed = 0
    found = pythons()
    *_, newest = found
    for name, major in [(newest, MAJORS[0])] if arguments.quick else pairs(list(found), arguments.majors):
        binaries(major)  # install PostgreSQL first, so that the reported time excludes its installation
        started_s = time.monotonic()
        server = {"RELAY_TEST_POSTGRES": major, "RELAY_TEST_COLLATION": COLLATIONS.get(major, "")}
        done = subprocess.run(
            [environment(name, found[name]), "-m", "pytest", *OPTIONS, *arguments.tests],
            cwd=ROOT, env={**os.environ, **server},
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        summary = (done.stdout.strip().splitlines() or ["nothing was printed"])[-1].strip("= ")
        print(f"Python {name:40} PostgreSQL {major:3} {summary} ({time.monotonic() - started_s:.0f} s)", flush=True)
        if done.returncode != 0:
            failed += 1
            print(done.stdout + done.stderr, flush=True)
    print(f"{failed} of the pairs failed" if failed else "every pair passed")
    return min(failed, 1)


if __name__ == "__main__":
    raise SystemExit(main())
