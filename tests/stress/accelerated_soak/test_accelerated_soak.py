"""A 48-hour soak test on an accelerated clock, with two replicas and default settings.

A short run covers only the first hours. script.py defines the events, and causes.py the alerts that they may raise. The
recording is kept in .cache/days.
"""

import time
from collections.abc import Callable

import pytest

from tests.stress.accelerated_soak.checker import RecordingChecker
from tests.stress.accelerated_soak.run import run_script
from tests.stress.accelerated_soak.script import LONG_S, SHORT_S, SPEED
from tests.support.fast_clock import on_fast_clock
from tests.support.program import ROOT
from tests.support.scenario import Length


@pytest.mark.linux
@pytest.mark.needs("faketime", "promtool")
async def test_48_hour_soak_keeps_guarantees_and_raises_only_expected_alerts(
    length: Length, seed: int, report: Callable[[object], None]
) -> None:
    folder = ROOT / ".cache/days" / f"{time.strftime('%Y%m%d-%H%M%S')}-{seed}"
    folder.mkdir(parents=True)
    report(f"the recording is in {folder}")
    await on_fast_clock(run_script, folder, seed, length(SHORT_S, LONG_S), speed=SPEED, endpoints=True)
    judge = RecordingChecker(folder, report)
    if judge.excused_share() > 0.5:
        pytest.skip("the machine was too busy for the fast clock, which needs about one core")
    faults = judge.faults()
    assert not faults, "\n".join(faults)
