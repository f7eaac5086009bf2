"""Compares identical traffic and failures with and without early tries, on an accelerated clock."""

import asyncio
import random

import pytest

from tests.stress.recovery.fleet import Fleet
from tests.support.failure_scenarios import COMPARISON_END_S, comparison_scenarios, is_clearly_later

pytestmark = pytest.mark.timed

SIDE_BY_SIDE = 14
# When the first outage ends, a destination's probes are up to 75 s apart, and an endpoint's up to 110 s. With a shorter
# gap between outages, jitter would decide which of the two runs gets a probe, and a probe halves the wait.
# tests/unit/engine/test_recoveries.py covers a shorter gap in a seeded simulation.
GAP_S = 140


@pytest.mark.parametrize("receivers", ["destinations", "endpoints"])
async def test_extra_early_retries_do_not_significantly_delay_healthy_jobs(receivers, seed, length, report):
    """A short run samples some of the failure scenarios, and a full run covers all of them."""
    troubles = comparison_scenarios(seed, every_s=20, gap_s=GAP_S)
    names, later = random.Random(seed).sample(sorted(troubles), length(SIDE_BY_SIDE, len(troubles))), []
    fleets = [Fleet(early=early, endpoints=receivers == "endpoints", speed=20) for early in (True, False)]
    for first in range(0, len(names), SIDE_BY_SIDE):
        some = {name: troubles[name] for name in names[first : first + SIDE_BY_SIDE]}
        twins = await asyncio.gather(*(each.lived(some, COMPARISON_END_S, seed) for each in fleets))
        for name in some:
            with_s, without_s = (each[name].mean_wait_s(COMPARISON_END_S) for each in twins)
            report(f"{name}: a healthy job has waited {with_s:.0f} s, and {without_s:.0f} s without early tries")
            later += [name] if is_clearly_later(with_s, without_s, slack_s=60) else []
    assert later == []
