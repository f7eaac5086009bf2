"""Decides what has grown between two runs of a case. It does no I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from tests.integration.growth.cases import Case, GrowthLimit
from tests.integration.growth.meter import Cost, Execution
from tests.support.environment import MAJOR

#: Stands for all statements of a case together.
TOTAL = "in all"
# A statement below its cap may double, as when a window ends at the table's end only in the smaller incident. A pass
# over one part of the larger incident reads 2,000 rows, or 100 pages of an index, where that of the smaller reads 200.
_SLACK = Cost(buffers=30, rows=200)
# The batches of a replica depend on the clock.
_SLACK_OF_LOOPS = Cost(buffers=300, rows=300)
# Before PostgreSQL 17, `id = ANY (...)` descends the index once per id. The larger incident's index has three levels
# instead of two, so ten times as many rows take 15 times as many buffers.
_BATCHED_BUFFERS = 15 if MAJOR in {"14", "15", "16"} else GrowthLimit.STEPS.value

Run = Sequence[Sequence[Execution]]


class Growth(NamedTuple):
    """The cost of a statement, or TOTAL, beside the smaller and the larger incident."""

    what: str
    small: Cost
    large: Cost

    def __str__(self) -> str:
        small, large = self.small, self.large
        return f"{self.what}: {small.buffers} -> {large.buffers} buffers, {small.rows} -> {large.rows} rows"

    def exceeds(self, factors: Cost, slack: Cost) -> bool:
        limits = zip(self.small, self.large, factors, slack, strict=True)
        return any(large > factor * small + more for small, large, factor, more in limits)


def _most(costs: Sequence[Cost | Execution]) -> Cost:
    return Cost(max((each.buffers for each in costs), default=0), max((each.rows for each in costs), default=0))


def dearest(run: Run, statement: str | None = None) -> Cost:
    """Returns the most that one execution has cost, of this statement or of any."""
    return _most([each for request in run for each in request if statement in {None, each.statement}])


def in_all(run: Run) -> Cost:
    """Returns the cost of a command, or that of the dearest request."""
    return _most([Cost(sum(each.buffers for each in one), sum(each.rows for each in one)) for one in run])


def statements_in(run: Run) -> set[str]:
    return {each.statement for request in run for each in request}


def find_growth(case: Case, small: Run, large: Run) -> list[Growth]:
    """Returns what costs more beside the larger incident than the case allows.

    A statement that only the larger incident needs is compared with the dearest one of the smaller.
    """
    slack, before = _SLACK_OF_LOOPS if case.whole is GrowthLimit.LOOPS else _SLACK, statements_in(small)
    each = [
        Growth(name, dearest(small, name if name in before else None), dearest(large, name))
        for name in sorted(statements_in(large))
    ]
    found = [growth for growth in each if growth.exceeds(Cost(2, 2), slack)]
    whole = Growth(TOTAL, in_all(small), in_all(large))
    factors = Cost(
        buffers=_BATCHED_BUFFERS if case.whole is GrowthLimit.STEPS else case.whole.value, rows=case.whole.value
    )
    return [*found, whole] if case.whole.value and whole.exceeds(factors, slack) else found
