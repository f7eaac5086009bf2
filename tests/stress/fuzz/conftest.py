"""Fuzz tests for external input, which Hypothesis generates from the seed. Each test file covers one kind of input."""

import math
from collections.abc import Callable

import hypothesis
import pytest
from hypothesis import HealthCheck, Phase

from tests.stress.fuzz.common import OUTCOME_COUNTS, Fuzz
from tests.support.scenario import Length


@pytest.fixture
def fuzz(length: Length, seed: int, report: Callable[[object], None]) -> Fuzz:
    """Returns a function that runs a Hypothesis check, and shrinks and reports the first failing case."""

    def run(check: Callable[[], None], *, share: float, each: int = 1) -> None:
        limits = hypothesis.settings(
            max_examples=math.ceil(length(6_000, 200_000) * share / each),
            database=None,
            phases=(Phase.generate, Phase.shrink),
            suppress_health_check=list(HealthCheck),
            report_multiple_bugs=False,
        )
        OUTCOME_COUNTS.clear()
        try:
            limits(hypothesis.seed(seed)(check))()
        finally:
            report(
                f"{OUTCOME_COUNTS.total()} cases: "
                f"{', '.join(f'{count} {what}' for what, count in sorted(OUTCOME_COUNTS.items()))}"
            )

    return run
