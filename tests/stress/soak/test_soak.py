"""Simulates a day in production with real programs, using default settings except for a short retention.

phases.py defines the phases, and docs/design/faults.md describes the checks. A short run omits Prometheus. The timeline
is also written to a folder in .cache/soak, where the logs of a failed run are kept.
"""

import shutil
import time
from collections.abc import Callable

import pytest

from tests.stress.soak.phases import plan_phases
from tests.stress.soak.production import start_production
from tests.stress.soak.run import Run
from tests.stress.soak.timeline import Timeline
from tests.support.program import ROOT
from tests.support.scenario import Length


@pytest.mark.timed
@pytest.mark.needs("gunicorn", "nginx", "pgbouncer")
@pytest.mark.usefixtures("_signals_interrupt")
async def test_simulated_day_keeps_guarantees_shows_expected_symptoms_and_has_no_leaks(
    length: Length, seed: int, report: Callable[[object], None]
) -> None:
    folder = ROOT / ".cache/soak" / f"{time.strftime('%Y%m%d-%H%M%S')}-{seed}"
    logs = folder / "logs"
    logs.mkdir(parents=True)
    report(f"the timeline is in {folder}, and after a failure the logs")
    async with start_production(logs, seed, alerts=not length.is_short) as production:
        run = Run(production, Timeline(folder / "timeline.txt"), report)
        await run.live(plan_phases(length))
        await run.judge()
        assert not run.faults, "\n".join(run.faults)
    shutil.rmtree(logs)
