"""`python -m benchmarks` looks up a benchmark by name, passes it options, and fails if it reports errors."""

import importlib.util
import json
import re
import sys
from collections.abc import Callable, Sequence
from types import ModuleType
from typing import Annotated

import pytest

from benchmarks.__main__ import main
from benchmarks.catalog import BENCHMARKS, TESTS, Benchmark, Figures
from tests.support.markdown import ROOT
from tests.support.scenario import Length

Captured = pytest.CaptureFixture[str]


async def _echo(
    *,
    length: Length,
    only: Sequence[str] = ("warm", "cold"),
    lost_jobs: Annotated[int, "to report"] = 0,
    seconds: float | None = None,
) -> Figures:
    return {"options": [length.name, only, seconds], "faults": [f"job {job} is lost" for job in range(lost_jobs)]}


@pytest.fixture
def echo(monkeypatch: pytest.MonkeyPatch, capsys: Captured) -> Callable[..., tuple[int, list[str]]]:
    """Returns a function that runs a fake benchmark, which echoes its options, and returns (exit code, output)."""
    module = ModuleType("benchmarks.echo")
    module.measure = _echo
    monkeypatch.setitem(sys.modules, module.__name__, module)
    monkeypatch.setitem(BENCHMARKS, "echo", Benchmark("its options", "echo"))
    return lambda *options: (main(["echo", *options]), capsys.readouterr().out.splitlines())


def test_without_a_name_each_benchmark_is_listed(capsys: Captured) -> None:
    assert main([]) == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()[1:]] == list(BENCHMARKS)


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["lane"], "no benchmark is named 'lane'; choose from: bench, ordinary, "),
        (["sample"], "sample is a test now: .venv/bin/pytest tests/stress/cost_regression/"),
        (["wal", "--length", "short"], "this benchmark has one length: leave out QUICK=1"),
        (["echo", "--seed", "1"], "unrecognized arguments: --seed 1"),
        (["echo", "--only", "hot"], "invalid choice: 'hot'"),
    ],
)
@pytest.mark.usefixtures("echo")
def test_invalid_command_line_exits_with_a_specific_error(words: list[str], error: str, capsys: Captured) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(words)
    assert error in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "given"),
    [
        ([], ["full", ["warm", "cold"], None]),
        (["--length", "full"], ["full", ["warm", "cold"], None]),
        (["--length", "short", "--only", "cold", "--seconds", "1.5"], ["short", ["cold"], 1.5]),
    ],
)
def test_benchmark_parameters_become_command_line_options(
    echo: Callable, options: list[str], given: list[object]
) -> None:
    code, [line] = echo(*options, "--json")
    assert (code, json.loads(line)) == (0, {"ok": True, "options": given, "faults": []})


def test_benchmark_that_reports_errors_exits_with_code_1(echo: Callable) -> None:
    code, [message, line] = echo("--lost-jobs", "1", "--json")
    assert (code, message, json.loads(line)["ok"]) == (1, "FAILED: job 0 is lost", False)


def test_every_listed_benchmark_has_a_module() -> None:
    modules = [f"benchmarks.{each.module}" for each in BENCHMARKS.values()]
    assert [module for module in modules if importlib.util.find_spec(module) is None] == []


def test_every_test_that_replaced_a_benchmark_exists() -> None:
    assert [arguments for arguments in TESTS.values() if not (ROOT / arguments.split()[0]).exists()] == []


def test_every_benchmark_mentioned_in_the_docs_exists() -> None:
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    named = {name for page in pages for name in re.findall(r"make measure\s+NAME=([\w-]+)", page.read_text())}
    assert named
    assert named <= {*BENCHMARKS, *TESTS}
