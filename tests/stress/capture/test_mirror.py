"""A receiver keeps a copy of captured tables, on the oldest and the newest PostgreSQL."""

from dataclasses import replace

import pytest

from tests.stress.capture.mirror import LONG, SHORT, run_mirror
from tools.matrix import MAJORS


@pytest.mark.parametrize("major", [MAJORS[0], MAJORS[-1]])
async def test_the_copy_follows_the_tables_through_random_writes_migrations_and_kills(major, seed, length, report):
    result = await run_mirror(major, length(SHORT, LONG), seed)
    report("  ".join(f"{name} {number}" for name, number in result.counts.items()))

    assert result.differences == []
    assert result.gaps == []
    assert result.failures == []
    assert result.doubts == []


@pytest.mark.timeout(300)
async def test_with_plain_after_triggers_the_copy_differs_from_the_table():
    result = await run_mirror("embedded", replace(SHORT, plain=True), seed=1)

    assert (result.failures, result.doubts) == ([], [])
    assert result.differences
    assert result.gaps
    # The other table has kept its capture.
    assert {each.split()[0] for each in result.differences + result.gaps} == {"orders"}
