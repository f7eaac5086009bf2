"""Each way in which a job does not arrive has its finding on every surface, until its remedy is applied."""

import pytest

from tests.system.findings.ways import WAYS

# The gate has each way once, and these also with sleep.
ALSO_ASLEEP = {"destination_failing", "capture_broken", "configuration_refused", "database_copy"}


def cases():
    first_of_code = {way.codes[0]: name for name, way in reversed(WAYS.items())}
    quick = {(first_of_code[code], "sleeping") for code in ALSO_ASLEEP}
    quick |= {(name, way.modes[0]) for name, way in WAYS.items()}
    return [
        pytest.param(name, mode, marks=() if (name, mode) in quick else pytest.mark.long)
        for name, way in WAYS.items()
        for mode in way.modes
    ]


@pytest.mark.parametrize(("name", "mode"), cases())
async def test_a_finding_lasts_until_its_remedy(it, name):
    way = WAYS[name]
    steps = way.steps(it)
    await anext(steps)

    finding = await it.shows(*way.codes, of_one=it.mode in way.of_one)
    assert it.checked == way.checked

    with pytest.raises(StopAsyncIteration):
        await steps.asend(finding)
    await it.shows()
