"""A claim touches about as many pages in a large table as in a small one, whatever troubles its jobs."""

import pytest

from tests.support.engine.claim_cost import FROM_THE_FRONT, MAX_RATIO, SMALL, Costs, costs
from tests.support.postgres import Postgres

pytestmark = pytest.mark.slow

LARGE = {"hot": 100_000, "backoff": 20_000, "blocked": 5_000, "broken": 50_000, "refused": 20_000, "churned": 20_000}


@pytest.fixture(scope="module")
async def small(postgres: Postgres, template: str) -> Costs:
    """Costs in a table with a few hundred jobs of each situation and 2,000 others."""
    return await costs(postgres.create_database("cost_small", template=template), SMALL)


@pytest.fixture(scope="module")
async def large(postgres: Postgres, template: str) -> Costs:
    """Costs in a table with 200,000 jobs of these situations and 2,000 others."""
    return await costs(postgres.create_database("cost_large", template=template), LARGE)


# The fixtures write, claim and vacuum 200,000 rows first.
@pytest.mark.timeout(300)
def test_a_claim_costs_at_most_1_5_times_its_cost_when_small(small: Costs, large: Costs) -> None:
    ratios = {where: cost / small[where[0], where[1], "analysed"] for where, cost in large.items()}
    from_the_front = {where: ratio for where, ratio in ratios.items() if where[0] == FROM_THE_FRONT}
    assert {where: ratio for where, ratio in ratios.items() if ratio > MAX_RATIO} == from_the_front
    # Only the claimer's cursor avoids the dead rows. A scan from the start has to pass them.
    assert from_the_front
