"""The database load that additional replicas add under steady traffic, with default settings."""

from collections.abc import Callable

import pytest

from benchmarks.compare.rest import measure_idle_cost
from benchmarks.compare.traffic import COMMITS_MS, run_round, start_side
from benchmarks.kit.sides import RELAY
from tests.support.scenario import Length

RATES_PER_S = (20, 100)
MOST_TIMES_ONE = {3: 1.3, 6: 1.6}


async def statements(replicas: int, commit_ms: int, seconds: float) -> dict[int, float]:
    """Returns the statements per job at each rate, excluding the statements that idle replicas run anyway."""
    async with start_side(RELAY, commit_ms, replicas) as side:
        idle_per_s = (await measure_idle_cost(side, seconds)).statements / 60
        turns = {per_s: await run_round(side, per_s, seconds) for per_s in RATES_PER_S}
    return {per_s: each.statements - idle_per_s / each.per_s for per_s, each in turns.items()}


# Marked timed because on a busy machine jobs queue up, which makes every replica claim.
@pytest.mark.timed
@pytest.mark.parametrize("commit_ms", COMMITS_MS)
async def test_additional_replicas_add_few_statements_per_job(commit_ms: int, length: Length, report: Callable) -> None:
    found = {number: await statements(number, commit_ms, length(10, 30)) for number in (1, *MOST_TIMES_ONE)}
    report(found)
    for number, most in MOST_TIMES_ONE.items():
        for per_s in RATES_PER_S:
            assert 0 < found[number][per_s] <= most * found[1][per_s], (number, per_s)
