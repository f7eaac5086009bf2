"""Fixtures and options for the chaos test, in which a seed selects a configuration and the faults injected under load.

docs/design/evidence.md describes the phases of a run and the properties that the oracles check.
"""

import asyncio
import gc
import json
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.stress.chaos.experiment import start_experiment
from tests.stress.chaos.incidents import INCIDENTS
from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.plan import FEATURES, INCOMPATIBLE_FEATURES, Plan, choose_plan, uncovered_pairs
from tests.stress.chaos.run import run
from tests.stress.chaos.watchdog import watchdog
from tests.support.installation import Installation

_PLANS = pytest.StashKey[list[Plan]]()
_SHOWN = 20
# A run takes two or three minutes in addition to its random fault phase. If a job never arrives, every wait in the
# repair phase times out, and the result takes more than ten minutes.
_HANGS_AFTER_S = 900


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("chaos").addoption
    names = {"nargs": "*", "default": [], "choices": [*FEATURES, *INCIDENTS], "metavar": "NAME"}
    add("--with", help="features and incidents that every run has", **names)
    add("--without", help="features and incidents that no run has", **names)
    add("--keep", type=Path, metavar="FOLDER", help="where to keep the files and logs of a run that fails")


def pytest_itemcollected(item: pytest.Item) -> None:
    """Keeps warnings from failing a run, because a fault can leave a test connection to the garbage collector."""
    item.add_marker(pytest.mark.filterwarnings("default"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """After several runs, reports the pairs of features that no run combined."""
    if len(plans := terminalreporter.config.stash.get(_PLANS, [])) > 1:
        missing = ", ".join("+".join(pair) for pair in uncovered_pairs(plans))
        terminalreporter.write_line(f"pairs of features that no run had: {missing or 'none'}")


@pytest.fixture
def chaos(
    pytestconfig: pytest.Config, capsys: pytest.CaptureFixture[str], report: Callable[[object], None]
) -> Callable[..., None]:
    """Returns a function that runs a seed with `seconds` of random faults, and fails if an oracle finds a violation.

    The options `--with` and `--without` extend `with_` and `without`. If `allows_late` is set, late jobs are reported
    but do not fail the test.
    """

    def chaos(
        seed: int,
        *,
        seconds: int = 25,
        with_: Sequence[str] = (),
        without: Sequence[str] = (),
        allows_late: bool = False,
    ) -> None:
        with_ = [*with_, *pytestconfig.getoption("with")]
        if set(INCOMPATIBLE_FEATURES) <= set(with_):
            pytest.fail(
                f"--with: the relay refuses {' together with '.join(INCOMPATIBLE_FEATURES)}; leave one out",
                pytrace=False,
            )
        plan = choose_plan(seed, with_, [*without, *pytestconfig.getoption("without")])
        pytestconfig.stash.setdefault(_PLANS, []).append(plan)
        # Output capturing is disabled, because a hung run may be killed before pytest shows its output.
        with capsys.disabled(), Sandbox() as sandbox:
            print(f"\nseed {seed}: {json.dumps(plan.as_json())}", flush=True)
            installation, began_s = Installation(sandbox, sandbox.path, dsn=""), time.monotonic()
            try:
                # Each run has its own event loop, so that no task outlives the run.
                with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
                    result = runner.run(_run_experiment(installation, sandbox.path, plan, seconds))
                report(json.dumps({**result.as_json(), "seconds": round(time.monotonic() - began_s)}))
                _conclude(result, report, allows_late=allows_late)
            except BaseException:
                if folder := pytestconfig.getoption("keep"):
                    _keep(installation, sandbox.path, folder / str(seed))
                raise

    return chaos


@pytest.fixture(autouse=True)
def _garbage_collected() -> Iterator[None]:
    """Collects garbage after each test, so that resource warnings are raised while warnings are still allowed."""
    yield
    gc.collect()


async def _run_experiment(installation: Installation, folder: Path, plan: Plan, seconds: int) -> RunResult:
    async with (
        watchdog(seconds + _HANGS_AFTER_S, installation),
        start_experiment(installation, folder, plan) as experiment,
    ):
        return await run(experiment, seconds)


def _conclude(result: RunResult, report: Callable[[object], None], *, allows_late: bool) -> None:
    lines = [f"NOT HELD: {each}" for each in result.faults[:_SHOWN]]
    lines += [f"LATE: {each}" for each in result.delays[:_SHOWN]]
    if result.faults or (result.delays and not allows_late):
        pytest.fail("\n".join(lines), pytrace=False)
    for line in lines:
        report(line)


def _keep(installation: Installation, source: Path, folder: Path) -> None:
    # The log files in the source folder are named pipes, so they cannot be copied.
    shutil.copytree(source, folder, ignore=shutil.ignore_patterns("*.log"), dirs_exist_ok=True)
    for name in installation.latest:
        (folder / f"{name}.log").write_text("".join(each.log for each in installation.replicas if each.name == name))
