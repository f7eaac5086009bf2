"""Explaining a job's delay does not scan the backlog behind that job.

PostgreSQL 14 and 15 do not always stop an index scan at a row comparison. The embedded server does, so it cannot
reveal this bug.
"""

from contextlib import closing
from typing import get_args

import pytest

from relay.database.schema.migrate import migrate
from tests.support.databases import run
from tests.support.engine.plan import Mode, Planner, Statistics, buffers
from tests.support.environment import NO_AUTOVACUUM_RUNS, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import SMALL_IDS_SQL

pytestmark = pytest.mark.needs("postgresql-15")

# One statement inserts the backlog, so all jobs have the same `run_at`.
_BACKLOG = """
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'billing', 'order.paid', to_char(n, 'FM000000'), '1' FROM generate_series(1, %s) AS n
"""
_FIRST_JOB = {
    "position": 1,
    "ids": [1],
    "destination": "billing",
    "entity_key": "000001",
    "since": "-infinity",
    "until": "infinity",
    "indexed": False,
    "cap": 50,
    "limit": 20,
}


@pytest.fixture(scope="module")
async def planners():
    options = OPTIONS | NO_AUTOVACUUM_RUNS
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries("15"), options=options) as postgres:
        small = postgres.create_database("small")
        await migrate(small)
        await run(small, SMALL_IDS_SQL.decode())
        await run(small, "INSERT INTO outbox.destination (name) VALUES ('billing')")
        large = postgres.create_database("large", template="small")
        await run(small, _BACKLOG, 2_000)
        await run(large, _BACKLOG, 20_000)
        with closing(Planner(small)) as first, closing(Planner(large)) as second:
            yield first, second


def cost(planner, name, mode, statistics):
    with planner.use_statistics(statistics):
        return [buffers(planner.explain(name, _FIRST_JOB, mode, analyze=True)) for _ in range(2)][-1]


@pytest.mark.parametrize("name", ["show", "timeline_earlier_jobs"])
@pytest.mark.parametrize("mode", get_args(Mode))
def test_explaining_the_first_job_does_not_scan_the_backlog(planners, name, mode):
    for statistics in get_args(Statistics):
        small, large = (cost(each, name, mode, statistics) for each in planners)
        assert large <= small + 10, statistics
