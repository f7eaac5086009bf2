"""A claim reads about as many pages in a large table as in a small table, whatever state the jobs are in."""

import pytest

from tests.support.engine.claim_cost import FROM_THE_FRONT, MAX_RATIO, SMALL, Costs, costs
from tests.support.postgres import Postgres

pytestmark = pytest.mark.slow

LARGE = {"hot": 100_000, "backoff": 20_000, "blocked": 5_000, "broken": 50_000, "refused": 20_000, "churned": 20_000}


@pytest.fixture(scope="module")
async def small(postgres: Postgres, template: str) -> Costs:
    """Claim costs in a table with a few hundred jobs per scenario and 2,000 other jobs."""
    return await costs(postgres.create_database("cost_small", template=template), SMALL)


@pytest.fixture(scope="module")
async def large(postgres: Postgres, template: str) -> Costs:
    """Claim costs in a table with about 200,000 jobs across the scenarios and 2,000 other jobs."""
    return await costs(postgres.create_database("cost_large", template=template), LARGE)


# The timeout allows for the fixtures, which insert, claim and vacuum about 200,000 rows.
@pytest.mark.timeout(300)
def test_claim_in_a_large_table_costs_at_most_1_5_times_as_much_as_in_a_small_table(small: Costs, large: Costs) -> None:
    ratios = {where: cost / small[where[0], where[1], "analysed"] for where, cost in large.items()}
    from_the_front = {where: ratio for where, ratio in ratios.items() if where[0] == FROM_THE_FRONT}
    assert {where: ratio for where, ratio in ratios.items() if ratio > MAX_RATIO} == from_the_front
    # The exception is a scan from the start of the index, which must read the dead tuples that a cursor would skip.
    assert from_the_front
