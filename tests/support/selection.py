"""The pytest plugin that decides which tests run, and what they may use. `pyproject.toml` explains each marker.

Without a path, pytest runs the *core*: the folders of `testpaths`, except the tests with a marker of NOT_CORE. With a
path, it runs every test there.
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
#: The other tiers exist to use further tools, which `.ci/with` installs.
GUARDED = ("tests/unit", "tests/integration", "tests/system", "tests/guarantees", "tests/stress/helper_tests")
#: Each of these puts an outside program behind the usual fixtures, so it turns the guard of programs off.
VARIANTS = ("RELAY_TEST_POSTGRES", "RELAY_TEST_POOLER", "RELAY_TEST_CITUS")
#: Tests of whole replicas often wait, so it takes four workers to fill two cores.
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
    """Under CI on Linux, turns a skip in the core into a failure, since `make test` skips nothing there."""
    if report.skipped and os.environ.get("CI") and _is_linux() and _is_core(node) and _is_guarded(node):
        report.outcome = "failed"
        report.longrepr = f"`make test` may skip nothing; give the test the marker `needs` or `slow`: {report.longrepr}"


def _has_no_path(config: pytest.Config) -> bool:
    return config.args_source is pytest.Config.ArgsSource.TESTPATHS


@pytest.hookimpl(tryfirst=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """A path runs in one process unless `-n` says otherwise, since it may measure something."""
    return WORKERS if _has_no_path(config) else 0


def pytest_configure(config: pytest.Config) -> None:
    """Creates this process's folder of allowed programs, and begins to simulate macOS if that is asked for."""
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
    """Guards the import of a file, which happens whatever its markers are."""
    with _guard(collector):
        report = yield
    _refuse_skip(collector, report)
    return report


def pytest_itemcollected(item: pytest.Item) -> None:
    """Marks a test with its tier, and with `core`, so that `-m` can choose both."""
    if not item.nodeid.startswith("tests/"):
        return
    item.add_marker(item.nodeid.split("/")[1])
    if _is_core(item):
        item.add_marker("core")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keeps only the core, unless a path chooses the tests."""
    if _has_no_path(config):
        config.hook.pytest_deselected(items=[item for item in items if "core" not in _markers(item)])
        items[:] = [item for item in items if "core" in _markers(item)]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Guards the test and its fixtures."""
    with _guard(item, _needed(item)):
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Ends a test for which the machine lacks something, before its fixtures are built."""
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
