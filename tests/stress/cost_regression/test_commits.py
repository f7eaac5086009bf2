"""Guarantee 8: producers keep at least 80% of the commit rate that they reach without NOTIFY."""

from collections.abc import Callable

import pytest

from benchmarks.produce.commits import CASES, Case, compare_notify
from tests.support.scenario import Length


def _param(case: Case) -> object:
    """Wraps a case as a pytest param.

    A short run covers every variant, but only the extremes of commit latency and producer count.
    """
    is_between = case.part == "by-topic" and (case.commit_ms == 5 or case.producers == 16)
    name = f"{case.part}-{case.commit_ms}ms-{case.producers}"
    return pytest.param(case, id=name, marks=[pytest.mark.long] if is_between else [])


@pytest.mark.timed
@pytest.mark.parametrize("case", [_param(case) for case in CASES])
async def test_producers_keep_80_percent_of_their_commit_rate_when_notify_is_enabled(
    case: Case, length: Length, report: Callable
) -> None:
    figures = await compare_notify(case, turns=length(1, 3))
    report(figures)
    assert figures["share"] >= 0.8
