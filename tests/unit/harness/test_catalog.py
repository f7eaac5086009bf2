"""`make measure` finds a measurement by its name."""

import importlib.util
import re
import subprocess
import sys

import pytest

from benchmarks.catalog import MEASUREMENTS, command
from tests.support.pages import ROOT


def measure(*arguments: str) -> subprocess.CompletedProcess[str]:
    argv = [sys.executable, "-m", "benchmarks.catalog", *arguments]
    return subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)


def test_without_a_name_each_measurement_is_listed() -> None:
    listed = measure("--name=")
    assert listed.returncode == 0
    assert [line.split()[0] for line in listed.stdout.splitlines()[1:]] == list(MEASUREMENTS)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["--name=lane"], "no measurement is named 'lane'; choose from: ordinary, "),
        (["--name=rate", "--quick=1"], "rate does not take QUICK"),
    ],
)
def test_a_mistake_is_named(arguments: list[str], error: str) -> None:
    refused = measure(*arguments)
    assert refused.returncode == 2
    assert refused.stderr.startswith(error)


def test_variables_become_options() -> None:
    words = command("commits", quick=True, json=True, only="three replicas")
    assert words == ["benchmarks.commits", "--quick", "--json", "--only", "three replicas"]
    assert command("latest", quick=False, json=True, only="") == ["benchmarks.latest"]


def test_each_measurement_has_its_module() -> None:
    modules = {command(name, quick=False, json=False, only="")[0] for name in MEASUREMENTS}
    assert [module for module in modules if importlib.util.find_spec(module) is None] == []


def test_each_measurement_that_a_page_names_exists() -> None:
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    named = {name for page in pages for name in re.findall(r"make measure\s+NAME=([\w-]+)", page.read_text())}
    assert named
    assert named <= set(MEASUREMENTS)
