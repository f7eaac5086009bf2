"""The pytest plugin that selects tests and restricts the programs they may use. `pyproject.toml` explains each marker.

Without a path argument, pytest runs the *core*: the directories in `testpaths`, except tests with a marker in
`NOT_CORE`. With a path argument, pytest runs every test under that path.
"""

import os
import sys
import tempfile
from collections.abc import Generator, Iterable
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

import pytest

from tests.support import external_tools, macos

NOT_CORE = {"long", "needs", "slow", "timed"}
#: The directories in which the program guard applies. The other tiers need extra tools, which `.ci/with` installs.
GUARDED = ("tests/unit", "tests/integration", "tests/system", "tests/guarantees", "tests/stress/helper_tests")
#: Each of these variables makes the standard fixtures use an external program, so setting one disables the program
#: guard.
VARIANTS = ("RELAY_TEST_POSTGRES", "RELAY_TEST_POOLER", "RELAY_TEST_CITUS")
#: Tests with real replicas spend much of their time waiting, so it takes four workers to keep two cores busy.
WORKERS = 4

_PROGRAMS = pytest.StashKey[Path]()

Node = pytest.Item | pytest.Collector


def _markers(node: Node) -> set[str]:
    return {marker.name for marker in node.iter_markers()}


def _needed(item: pytest.Item) -> list[str]:
    return [name for marker in item.iter_markers("needs") for name in marker.args]


def _is_in(node: Node, folders: Iterable[str]) -> bool:
    return f"{node.nodeid}/".startswith(tuple(f"{each}/" for each in folders))


def _is_guarded(node: Node) -> bool:
    return _is_in(node, GUARDED) and not any(map(os.environ.get, VARIANTS))


def _is_core(node: Node) -> bool:
    return _is_in(node, node.config.getini("testpaths")) and not _markers(node) & NOT_CORE


def _guard(node: Node, needed: Iterable[str] = ()) -> AbstractContextManager[None]:
    return external_tools.allow_only(node.config.stash[_PROGRAMS], needed) if _is_guarded(node) else nullcontext()


def _is_linux() -> bool:
    return sys.platform == "linux" and not macos.IS_SIMULATED


def _refuse_skip(node: Node, report: pytest.TestReport | pytest.CollectReport) -> None:
    """Turns a skipped core test into a failure in CI on Linux, where `make test` must not skip anything."""
    if report.skipped and os.environ.get("CI") and _is_linux() and _is_core(node) and _is_guarded(node):
        report.outcome = "failed"
        report.longrepr = f"`make test` may skip nothing; give the test the marker `needs` or `slow`: {report.longrepr}"


def _has_no_path(config: pytest.Config) -> bool:
    return config.args_source is pytest.Config.ArgsSource.TESTPATHS


@pytest.hookimpl(tryfirst=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Runs explicit paths in a single process unless `-n` is given, because those tests may measure performance."""
    return WORKERS if _has_no_path(config) else 0


def pytest_configure(config: pytest.Config) -> None:
    """Creates this process's directory of allowed programs, and enables the macOS simulation if requested."""
    if macos.IS_SIMULATED:
        patch = pytest.MonkeyPatch()
        config.add_cleanup(patch.undo)
        macos.simulate(patch)
    folder = tempfile.TemporaryDirectory(prefix="outbox-relay-programs-")
    config.add_cleanup(folder.cleanup)
    config.stash[_PROGRAMS] = Path(folder.name)
    external_tools.link_base_programs(Path(folder.name))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, pytest.CollectReport, object]:
    """Applies the program guard during collection, because a test file is imported regardless of its markers."""
    with _guard(collector):
        report = yield
    _refuse_skip(collector, report)
    return report


def pytest_itemcollected(item: pytest.Item) -> None:
    """Marks each test with its tier, and with `core` if applicable, so that `-m` can select by either."""
    if not item.nodeid.startswith("tests/"):
        return
    item.add_marker(item.nodeid.split("/")[1])
    if _is_core(item):
        item.add_marker("core")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselects all tests outside the core, unless a path was given."""
    if _has_no_path(config):
        config.hook.pytest_deselected(items=[item for item in items if "core" not in _markers(item)])
        items[:] = [item for item in items if "core" in _markers(item)]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Applies the program guard to a test and its fixtures."""
    with _guard(item, _needed(item)):
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skips or fails a test before its fixtures are set up if it needs Linux or a program that is missing."""
    if "linux" in _markers(item) and not _is_linux():
        pytest.skip("needs Linux")
    for name in _needed(item):
        try:
            external_tools.require(name)
        except FileNotFoundError as error:
            external_tools.skip_or_fail(str(error))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Applies `_refuse_skip` to each phase of a test."""
    report = yield
    _refuse_skip(item, report)
    return report
