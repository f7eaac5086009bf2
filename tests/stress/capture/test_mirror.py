"""A receiver mirrors tables through change capture, on the oldest and newest supported PostgreSQL."""

from dataclasses import replace

import pytest

from tests.stress.capture.mirror import LONG, SHORT, run_mirror
from tools.matrix import MAJORS


@pytest.mark.parametrize("major", [MAJORS[0], MAJORS[-1]])
async def test_mirror_matches_the_tables_after_random_writes_migrations_and_kills(major, seed, length, report):
    result = await run_mirror(major, length(SHORT, LONG), seed)
    report("  ".join(f"{name} {number}" for name, number in result.counts.items()))

    assert result.differences == []
    assert result.gaps == []
    assert result.failures == []
    assert result.doubts == []


@pytest.mark.timeout(300)
async def test_mirror_diverges_when_capture_uses_plain_after_triggers():
    result = await run_mirror("embedded", replace(SHORT, plain=True), seed=1)

    assert (result.failures, result.doubts) == ([], [])
    assert result.differences
    assert result.gaps
    # Only `orders` diverges, because the other table keeps its normal capture triggers.
    assert {each.split()[0] for each in result.differences + result.gaps} == {"orders"}
