"""Runs tests with the oldest and the newest allowed versions of the dependencies.

CI tests only the versions in requirements/. Each run resolves the versions again, into .cache/versions.
"""

import argparse
import re
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.support.repository import ROOT

# Maps our names to uv's resolution strategies. With `lowest-direct`, transitive dependencies get their newest versions,
# as they would with `pip install`.
RESOLUTIONS = {"lowest": "lowest-direct", "newest": "highest"}
# The tests that exercise the dependencies. The other tests mostly cover SQL, pure logic, documentation and packaging.
SUITE = (
    "unit/config",
    "unit/http",
    "integration/cli",
    "integration/database",
    "integration/telemetry",
    "integration/web",
    "guarantees",
    "system/credentials",
    "system/runtime",
)
# For --quick: enough tests to exercise each dependency. The rest of SUITE makes the same calls for other features.
QUICK = (
    "unit/config",
    "unit/http",
    "integration/cli/test_errors.py",
    "integration/cli/test_status.py",
    "integration/database",
    "integration/telemetry/traces",
    "integration/web",
    "guarantees/test_5_byte_for_byte.py",
    "system/credentials",
    "system/runtime/test_delivery.py",
    "system/runtime/test_outage.py",
    "system/runtime/test_stop.py",
)
# These tests are too slow for the regular CI run, but are sensitive to new versions of the dependencies.
LONG = ("tests/integration/telemetry/metrics/test_otlp_series.py",)
# These tests compare generated documentation with text that depends on the pinned versions.
PINNED_ONLY = ("--ignore=tests/integration/cli/test_cli_reference.py", "--ignore=tests/unit/config/test_reference.py")
# These tests count the pages that PostgreSQL reads, which no Python dependency affects.
ONLY_SQL = ("--ignore-glob=*plans.py", "--ignore-glob=*/database/test_*_cost.py")


def uv(*arguments: str | Path) -> None:
    subprocess.run([Path(sys.executable).with_name("uv"), *arguments, "--quiet"], cwd=ROOT, check=True)


def pins(file: Path) -> dict[str, str]:
    """Returns NAME==VERSION for each name in a requirements file."""
    return {found[1]: found[0] for found in re.finditer(r"^([\w.-]+)==\S+", file.read_text(), re.MULTILINE)}


def declared() -> set[str]:
    """Returns the names of the relay's dependencies, with those of its extras."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    groups = [project["dependencies"], *project["optional-dependencies"].values()]
    return {re.split(r"[^\w.-]", each, maxsplit=1)[0] for group in groups for each in group}


def environment(which: str) -> Path:
    """Creates an environment with the lowest or newest versions, prints the versions, and returns its interpreter."""
    home = ROOT / ".cache/versions" / which
    uv("venv", "--clear", "--python", sys.executable, home)
    fixed, everything = home / "fixed.txt", home / "requirements.txt"
    resolve = ("pip", "compile", "--python", home, "--all-extras", "pyproject.toml", "-o", everything)
    uv(*resolve, "--resolution", RESOLUTIONS[which], "--refresh")
    resolved = pins(everything)
    direct = [resolved[each] for each in sorted(declared() & resolved.keys())]
    # uv prefers the versions in its output file, so test tools stay pinned unless a dependency needs another version.
    everything.write_text("\n".join((pins(ROOT / "requirements/dev.txt") | resolved).values()))
    if which == "lowest":
        fixed.write_text("\n".join(direct))
        uv(*resolve, "--group", "dev", "--constraint", fixed)
    else:
        # Use an override, because a test tool may not allow the newest version yet. An override drops extras, so the
        # file is also passed as an input.
        fixed.write_text("\n".join(resolved.values()))
        uv(*resolve, fixed, "--group", "dev", "--override", fixed)
    uv("pip", "install", "--python", home, "--no-deps", "-r", everything)
    uv("pip", "install", "--python", home, "--no-deps", "--no-build-isolation", "-e", ".")
    print(f"{which}:", *direct, flush=True)
    return home / "bin/python"


def main() -> int:
    """Runs the tests in each environment; returns 1 if they fail in any."""
    parser = argparse.ArgumentParser(prog="python -m tools.versions", description=__doc__)
    parser.add_argument("--only", choices=RESOLUTIONS)
    parser.add_argument("--workers", default="0")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--tests", nargs="+")
    arguments = parser.parse_args()
    tests = arguments.tests or [f"tests/{each}" for each in (QUICK if arguments.quick else SUITE)]
    failed = []
    for which in [arguments.only] if arguments.only else RESOLUTIONS:
        pytest = [environment(which), "-m", "pytest", "-q", "-n", arguments.workers]
        runs = [["-m", "not long and not timed", *PINNED_ONLY, *ONLY_SQL, *tests], *([] if arguments.tests else [LONG])]
        codes = [subprocess.run([*pytest, *each], cwd=ROOT, check=False).returncode for each in runs]
        if any(codes):
            failed.append(which)
    print(f"failed with the {' and the '.join(failed)} versions" if failed else "passed")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
