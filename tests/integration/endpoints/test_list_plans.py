"""Listing the jobs of one tenant or of all endpoints reads few buffers, even with many endpoints and jobs."""

from collections.abc import AsyncIterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.database.statements import Parameters
from relay.operator.jobs.search.cursor import Order, Position
from tests.integration.plans.lists import scan
from tests.support.engine.plan import Mode, Plan, Planner, Statistics, buffers, nodes, seq_scanned_tables
from tests.support.postgres import Postgres

ENDPOINTS, JOBS = 10_000, 20_000
# Tenant t0 has the oldest jobs, and 20 endpoints whose names are scattered among those of other tenants.
FILL = """
SET session_replication_role = replica;
INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin)
SELECT 'ep.' || left(md5(n::text), 20), 't' || CASE WHEN n <= 20 THEN 0 ELSE n END, least(n, 20), '{{*}}', 'https://a.b'
  FROM generate_series(1, {endpoints}) n;
INSERT INTO outbox.job (tenant, destination, entity_key, topic, payload, status, finished_at, holds_lane, claims)
SELECT 't' || CASE WHEN e <= 20 THEN 0 ELSE e END, 'ep.' || left(md5(e::text), 20), 'order-' || n, 'a', '{{}}', status,
       CASE WHEN status IN ('done', 'dead') THEN now() END, status IN ('pending', 'blocked'), 1
  FROM generate_series(0, {jobs}) n,
       LATERAL (SELECT CASE WHEN n < 8000 THEN 1 + n % 20 ELSE 21 + n % ({endpoints} - 20) END,
                       ('{{done,dead,pending,blocked}}'::text[])[1 + n / 20 % 4]) AS j (e, status);
ANALYZE outbox.job, outbox.endpoint
"""


# Each case is a statement, its parameters, and the index of outbox.job that it must read.
CASES: dict[str, tuple[str, Parameters, str | None]] = {
    "tenant, newest": (*scan("scan_tenant", Order.NEWEST, tenant="t0"), "job_tenant"),
    "tenant, oldest": (*scan("scan_tenant", tenant="t0"), "job_tenant"),
    "small tenant": (*scan("scan_tenant", Order.NEWEST, tenant="t9000"), "job_tenant"),
    "no such tenant": (*scan("scan_tenant", tenant="t"), "job_tenant"),
    "tenant, among all": (*scan("scan_all", Order.NEWEST, tenant="t0"), "job_pkey"),
    "tenant, dead": (*scan("scan_dead_skipping_endpoints", tenant="t0"), "job_dead"),
    "small tenant, dead": (*scan("scan_dead_skipping_endpoints", tenant="t9000"), "job_dead"),
    "dead": (*scan("scan_dead"), "job_dead"),
    "dead without endpoints": (*scan("scan_dead_skipping_endpoints", without_endpoints=True), "job_dead"),
    "endpoints, dead": (*scan("scan_dead", destination="ep.*"), "job_dead"),
    "endpoints, pending": (*scan("scan_due", destination="ep.*"), "job_due"),
    "endpoints, in lanes": (*scan("scan_all_lanes", destination="ep.*"), "job_lane"),
    "endpoints of a tenant": ("endpoint_names", {"tenant": "t0", "destination": None}, None),
    "retries of one destination": (
        "retry_ranges",
        {**Position(0, "ep.8").parameters, "only": "ep.8", "cap": 1_000},
        "job_due",
    ),
    "labels": ("endpoint_labels", {"names": [f"ep.{n:020x}" for n in range(100)]}, None),
}
# The maximum number of buffers for reading 100 jobs and their last attempts.
MAX_BUFFERS = 600


async def filled(postgres: Postgres, template: str, endpoints: int, jobs: int) -> str:
    dsn = postgres.create_database("list_plans", template=template)
    await migrate(dsn, endpoints=True)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(FILL.format(endpoints=endpoints, jobs=jobs).encode())
    return dsn


@pytest.fixture(scope="module")
async def planner(postgres: Postgres, template: str) -> AsyncIterator[Planner]:
    with closing(Planner(await filled(postgres, template, ENDPOINTS, JOBS))) as planner:
        yield planner


def check(plan: Plan, index: str | None) -> None:
    assert not seq_scanned_tables(plan) & {"job", "attempt", "endpoint"}
    read = [node for node in nodes(plan) if node["Actual Loops"] and node.get("Relation Name") in {"job", "endpoint"}]
    assert {node["Index Name"] for node in read if node["Relation Name"] == "job"} == {index} - {None}
    # The limit exceeds the batch size, because window functions and incremental sorts both read ahead.
    assert sum(node["Actual Rows"] * node["Actual Loops"] for node in read) <= 250
    assert buffers(plan) <= MAX_BUFFERS


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_each_list_query_uses_only_the_expected_index_and_few_buffers(
    planner: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    statement, parameters, index = CASES[name]
    with planner.use_statistics(statistics):
        # Measure the second run, because the first run also reads the system catalog to look up a function.
        check([planner.explain(statement, parameters, mode, analyze=True) for _ in range(2)][-1], index)


@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_other_list_queries_stay_cheap_without_the_job_tenant_index(planner: Planner, statistics: Statistics) -> None:
    with planner.use_statistics(statistics):
        planner.fetch("SELECT 1; DROP INDEX outbox.job_tenant")
        for statement, parameters, index in CASES.values():
            if index != "job_tenant":
                check([planner.explain(statement, parameters, "generic", analyze=True) for _ in range(2)][-1], index)
