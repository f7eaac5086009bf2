"""Promise 8: producers keep at least 0.8 of the rate that they have without NOTIFY."""

from collections.abc import Callable

import pytest

from benchmarks.produce.commits import CASES, Case, compare_notify
from tests.support.scenario import Length


def _param(case: Case) -> object:
    """The short form has each variant, and the corners of the promised range of commit times and producers."""
    is_between = case.part == "by-topic" and (case.commit_ms == 5 or case.producers == 16)
    name = f"{case.part}-{case.commit_ms}ms-{case.producers}"
    return pytest.param(case, id=name, marks=[pytest.mark.long] if is_between else [])


@pytest.mark.timed
@pytest.mark.parametrize("case", [_param(case) for case in CASES])
async def test_producers_keep_their_rate(case: Case, length: Length, report: Callable) -> None:
    figures = await compare_notify(case, turns=length(1, 3))
    report(figures)
    assert figures["share"] >= 0.8
