"""A replay of one entity reads only that entity's jobs."""

from contextlib import closing
from typing import get_args

import pytest

from tests.integration.plans.engine import SCAN
from tests.support.engine.backlog import fill
from tests.support.engine.plan import Mode, Planner, Statistics, indexes


@pytest.fixture(scope="module")
def planner(postgres, template):
    dsn = postgres.create_database("entity_plan", template=template)
    fill(dsn, 200)
    with closing(Planner(dsn)) as found:
        yield found


@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_entity_replay_uses_the_entity_index_and_then_the_primary_key(planner, mode, statistics):
    with planner.use_statistics(statistics):
        found = planner.explain("replay_entity", {"entity_key": "e1", "batch_size": 10}, mode)
        scans = [planner.explain(name, {**SCAN, "ids": [1, 2]}, mode) for name in ("replay_scan", "replay_count")]

    assert indexes(found) == {"job_entity"}
    assert all("job_pkey" in indexes(scan) for scan in scans)
