"""Each cause of undelivered jobs produces a finding in every interface, until its remedy is applied."""

import pytest

from tests.system.findings.scenarios import SCENARIOS

# CI runs one scenario for each of these codes (the most common findings, and one per feature), plus one scenario with
# sleeping databases. All other cases are marked `long`.
QUICK = {"destination_failing", "jobs_failing", "dead_letters", "destination_paused", "jobs_overdue", "jobs_unrouted",
         "no_replica", "capture_broken", "endpoints_failing", "database_unavailable"}  # fmt: skip


def cases():
    first_of_code = {way.codes[0]: name for name, way in reversed(SCENARIOS.items())}
    quick = {(name, SCENARIOS[name].modes[0]) for name in map(first_of_code.__getitem__, QUICK)}
    quick.add((first_of_code["destination_failing"], "sleeping"))
    return [
        pytest.param(name, mode, marks=() if (name, mode) in quick else pytest.mark.long)
        for name, way in SCENARIOS.items()
        for mode in way.modes
    ]


@pytest.mark.parametrize(("name", "mode"), cases())
async def test_finding_is_reported_everywhere_until_its_remedy_is_applied(harness, name):
    way = SCENARIOS[name]
    steps = way.steps(harness)
    await anext(steps)

    finding = await harness.shows(*way.codes, of_one=harness.mode in way.of_one)
    assert harness.checked == way.checked

    with pytest.raises(StopAsyncIteration):
        await steps.asend(finding)
    await harness.shows()
