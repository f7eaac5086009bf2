"""Runs the database tests on PostgreSQL 14 to 18."""

import argparse
import os
import subprocess
import sys
import time

from tests.support.postgres_versions import binaries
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
)


def main() -> int:
    """Runs the tests for each version in sequence and prints one line per version. Returns 1 if any failed."""
    parser = argparse.ArgumentParser(prog="python -m tools.matrix", description=__doc__)
    parser.add_argument("--majors", nargs="+", default=MAJORS, metavar="MAJOR")
    parser.add_argument("--tests", nargs="+", default=SUITE, metavar="TESTS")
    parser.add_argument("--quick", action="store_true", help="only the oldest PostgreSQL")
    arguments = parser.parse_args()
    failed = 0
    for major in MAJORS[:1] if arguments.quick else arguments.majors:
        binaries(major)  # install PostgreSQL first, so that the reported time excludes its installation
        started_s = time.monotonic()
        server = {"RELAY_TEST_POSTGRES": major, "RELAY_TEST_COLLATION": COLLATIONS.get(major, "")}
        done = subprocess.run(
            [sys.executable, "-m", "pytest", *OPTIONS, *arguments.tests],
            cwd=ROOT, env={**os.environ, **server},
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        summary = (done.stdout.strip().splitlines() or ["nothing was printed"])[-1].strip("= ")
        print(f"PostgreSQL {major:3} {summary} ({time.monotonic() - started_s:.0f} s)", flush=True)
        if done.returncode != 0:
            failed += 1
            print(done.stdout + done.stderr, flush=True)
    print(f"{failed} of the versions failed" if failed else "every version passed")
    return min(failed, 1)


if __name__ == "__main__":
    raise SystemExit(main())
