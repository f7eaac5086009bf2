"""Compares a case's costs on the small and the large dataset, and reports excessive growth. No I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from tests.integration.growth.cases import Case, GrowthLimit
from tests.integration.growth.meter import Cost, Execution
from tests.support.environment import MAJOR

#: The label for the total cost of all statements in a case.
TOTAL = "in all"
# A statement's cost may double, for example if a batch reaches the end of the table only in the small dataset. The
# slack still exposes a scan of a whole part, which reads 2,000 rows or 100 index pages in the large dataset, compared
# with 200 rows in the small dataset.
_SLACK = Cost(buffers=30, rows=200)
# A replica's loops get more slack, because their batch sizes depend on timing.
_SLACK_OF_LOOPS = Cost(buffers=300, rows=300)
# Before PostgreSQL 17, `id = ANY (...)` descends the index once per id. The larger incident's index has three levels
# instead of two, so ten times as many rows take 15 times as many buffers.
_BATCHED_BUFFERS = 15 if MAJOR in {"14", "15", "16"} else GrowthLimit.STEPS.value

Run = Sequence[Sequence[Execution]]


class Growth(NamedTuple):
    """The cost of one statement, or of all statements (`TOTAL`), on the small and the large dataset."""

    what: str
    small: Cost
    large: Cost

    def __str__(self) -> str:
        small, large = self.small, self.large
        return f"{self.what}: {small.buffers} -> {large.buffers} buffers, {small.rows} -> {large.rows} rows"

    def exceeds(self, factors: Cost, slack: Cost) -> bool:
        limits = zip(self.small, self.large, factors, slack, strict=True)
        return any(large > factor * small + more for small, large, factor, more in limits)


def _max_cost(costs: Sequence[Cost | Execution]) -> Cost:
    return Cost(max((each.buffers for each in costs), default=0), max((each.rows for each in costs), default=0))


def max_execution_cost(run: Run, statement: str | None = None) -> Cost:
    """Returns the highest cost of a single execution of `statement`, or of any statement if it is None."""
    return _max_cost([each for request in run for each in request if statement in {None, each.statement}])


def total_cost(run: Run) -> Cost:
    """Returns the total cost of a command, or the highest total cost of any one request."""
    return _max_cost([Cost(sum(each.buffers for each in one), sum(each.rows for each in one)) for one in run])


def statements_in(run: Run) -> set[str]:
    return {each.statement for request in run for each in request}


def find_growth(case: Case, small: Run, large: Run) -> list[Growth]:
    """Returns the costs that grew more between the small and the large dataset than the case allows.

    A statement that ran only on the large dataset is compared with the most expensive statement on the small dataset.
    """
    slack, before = _SLACK_OF_LOOPS if case.whole is GrowthLimit.LOOPS else _SLACK, statements_in(small)
    each = [
        Growth(name, max_execution_cost(small, name if name in before else None), max_execution_cost(large, name))
        for name in sorted(statements_in(large))
    ]
    found = [growth for growth in each if growth.exceeds(Cost(2, 2), slack)]
    whole = Growth(TOTAL, total_cost(small), total_cost(large))
    factors = Cost(
        buffers=_BATCHED_BUFFERS if case.whole is GrowthLimit.STEPS else case.whole.value, rows=case.whole.value
    )
    return [*found, whole] if case.whole.value and whole.exceeds(factors, slack) else found
