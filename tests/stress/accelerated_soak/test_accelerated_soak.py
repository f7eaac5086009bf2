"""Two days and nights on the fast clock, with two replicas and default settings. The short form has the first hours.

script.py says what happens, and causes.py which alerts that may raise. The recording stays in .cache/days.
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
async def test_two_days_keep_the_promises_and_raise_only_the_alerts_that_have_a_cause(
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
