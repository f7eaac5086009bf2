"""The statements for one tenant read only the indexes in their headers, and none of another tenant's many jobs."""

import re
from collections.abc import AsyncIterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.database.statements import Parameters
from tests.integration.plans.tenants import CASES, SEARCH
from tests.support.engine.plan import Mode, Planner, Statistics, buffers, indexes, named_indexes, seq_scanned_tables
from tests.support.postgres import Postgres

# The table has more than 500 pages.
MOST = 120
FILL = """
INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin)
VALUES ('ep.' || repeat('0', 20), 'acme', 1, '{*}', ''), ('ep.' || repeat('1', 20), 'globex', 1, '{*}', '');
SET session_replication_role = replica;
INSERT INTO outbox.job (tenant, destination, entity_key, topic, payload, status, finished_at, holds_lane)
SELECT e.tenant, e.name, 'order-' || n, 'order.paid', '{}', s.status, CASE WHEN s.status = 'dead' THEN now() END, true
  FROM outbox.endpoint e, unnest('{dead,pending}'::text[]) AS s (status),
       generate_series(1, CASE e.tenant WHEN 'acme' THEN 100 ELSE 7000 END) AS n
 ORDER BY e.tenant;
ANALYZE outbox.job
"""


@pytest.fixture(scope="module")
async def planner(postgres: Postgres, template: str) -> AsyncIterator[Planner]:
    """200 jobs of acme, and after them 14,000 of globex."""
    dsn = postgres.create_database("tenant_plans", template=template)
    await migrate(dsn, endpoints=True)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(FILL)
    with closing(Planner(dsn)) as planner:
        yield planner


VARIANTS = {
    "upwards": ("scan_tenant", {**SEARCH, "descending": False, "after_id": 190}),
    "blocked": ("scan_endpoints_unfinished", {**SEARCH, "status": "blocked"}),
    "of an entity": ("scan_entity_lanes_by_id", {**SEARCH, "status": "blocked", "entity_key": "order-7"}),
}


@pytest.mark.parametrize(("name", "parameters"), [*CASES.items(), *VARIANTS.values()], ids=[*CASES, *VARIANTS])
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_each_statement_reads_only_its_indexes_and_few_pages(
    planner: Planner, name: str, parameters: Parameters, mode: Mode, statistics: Statistics
) -> None:
    with planner.use_statistics(statistics):
        # The first run also reads the catalog, for the functions that it calls.
        plan = [planner.explain(name, parameters, mode, analyze=True) for _ in range(2)][-1]
    assert not seq_scanned_tables(plan) & {"job", "attempt"}
    assert {index for index in indexes(plan) if re.match("job_|attempt_", index)} <= named_indexes(name)
    assert buffers(plan) <= MOST
