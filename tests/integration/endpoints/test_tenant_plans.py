"""Per-tenant statements use only the indexes listed in their SQL headers, and do not scan other tenants' jobs."""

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

# The job table has more than 500 pages, so a full scan would exceed this limit.
MAX_BUFFERS = 120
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
    """A planner for a database with 200 jobs of the tenant acme, followed by 14,000 jobs of the tenant globex."""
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
def test_each_tenant_statement_uses_only_its_declared_indexes_and_few_buffers(
    planner: Planner, name: str, parameters: Parameters, mode: Mode, statistics: Statistics
) -> None:
    with planner.use_statistics(statistics):
        # Measure the second run, because the first run also reads the system catalog to look up functions.
        plan = [planner.explain(name, parameters, mode, analyze=True) for _ in range(2)][-1]
    assert not seq_scanned_tables(plan) & {"job", "attempt"}
    assert {index for index in indexes(plan) if re.match("job_|attempt_", index)} <= named_indexes(name)
    assert buffers(plan) <= MAX_BUFFERS
