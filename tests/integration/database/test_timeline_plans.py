"""The cost of the job timeline statements stays bounded with ten times as many jobs, timers and operations."""

from contextlib import closing
from typing import get_args

import pytest

from relay.database.statements import SQL
from tests.support.engine.backlog import fill
from tests.support.engine.plan import Mode, Planner, Statistics, buffers

pytestmark = pytest.mark.slow

NAMES = sorted(name for name in SQL if name.startswith("timeline_"))
_LAST_OF_LANE = "SELECT max(id) FROM outbox.job WHERE destination = 'hot'"


@pytest.fixture(scope="module")
def planners(postgres, template):
    small, large = (postgres.create_database(f"story_{many}", template=template) for many in (300, 3_000))
    fill(small, 300)
    fill(large, 3_000)
    with closing(Planner(small)) as first, closing(Planner(large)) as second:
        yield first, second


def cost(planner, name, mode, statistics):
    [(job_id,)] = planner.fetch(_LAST_OF_LANE)
    parameters = {
        "ids": [1, job_id],
        "id": job_id,
        "position": job_id,
        "destination": "hot",
        "entity_key": "hot",
        "tenant": None,
        "destinations": ["dead", "plain", "backoff"],
        "since": "-infinity",
        "until": "infinity",
        "indexed": False,
        "after_tenant": "",
        "after_topic": "",
        "after_name": "",
        "tenants": [""],
        "topics": ["t"],
        "names": ["1"],
        "cap": 50,
        "limit": 20,
    }
    with planner.use_statistics(statistics):
        return [buffers(planner.explain(name, parameters, mode, analyze=True)) for _ in range(2)][-1]


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("mode", get_args(Mode))
def test_timeline_statement_costs_at_most_twice_as_much_with_ten_times_the_rows(planners, name, mode):
    for statistics in get_args(Statistics):
        small, large = (cost(each, name, mode, statistics) for each in planners)
        assert large <= 2 * small + 10, statistics
