"""The cost of periodic statements does not grow with the number of endpoints, whether idle or failing."""

from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from tests.integration.plans.endpoints import CASES
from tests.support.engine.plan import Planner, Statistics, buffers, seq_scanned_tables

pytestmark = pytest.mark.slow

FEW, MANY = 60, 3_000

# Every fifth endpoint waits for a probe, and has ten jobs.
_FILL = """
SET session_replication_role = replica;
INSERT INTO outbox.topic VALUES ('t', '', NULL, '{{t,*}}', true);
INSERT INTO outbox.destination (name) VALUES ('billing'), ('epay'), ('search');
INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin, key_id, sealed, probing, probe_at)
SELECT 'ep.' || lpad(n::text, 20, '0'), 't' || n, 1, '{{*}}', 'https://example.com', 'key', repeat('x', 200)::bytea,
       n % 5 = 0, CASE WHEN n % 5 = 0 THEN now() + interval '1 d' END
  FROM generate_series(1, {endpoints}) n;
INSERT INTO outbox.job (destination, tenant, topic, entity_key, payload, run_at)
SELECT d.name, d.tenant, 't', 'e' || n, '{{}}', now() - interval '1 h'
  FROM (SELECT name, tenant FROM outbox.endpoint WHERE probing UNION SELECT name, NULL FROM outbox.destination) d,
       generate_series(1, 10) n;
ANALYZE
"""


async def filled(postgres, template, endpoints: int) -> Planner:
    dsn = postgres.create_database(f"endpoints_{endpoints}", template=template)
    await migrate(dsn, endpoints=True)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(_FILL.format(endpoints=endpoints).encode())
    return Planner(dsn)


@pytest.fixture(scope="module")
async def planners(postgres, template):
    with closing(await filled(postgres, template, FEW)) as few, closing(await filled(postgres, template, MANY)) as many:
        yield few, many


def explained(planner: Planner, name: str, statistics: Statistics):
    for _ in range(2):  # the first execution plans the functions, which reads the catalog
        with planner.use_statistics(statistics):
            plan = planner.explain(name, CASES[name], "generic", analyze=True)
    return plan


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_statement_cost_stays_bounded_with_50_times_as_many_endpoints(planners, name, statistics):
    few, many = (explained(each, name, statistics) for each in planners)

    assert not seq_scanned_tables(many) & {"job", "endpoint"}
    assert buffers(many) <= 2 * buffers(few) + 20


def test_poll_and_status_queries_return_configured_destinations_but_not_endpoints(planners):
    _, many = planners
    for name in ("first_due", "status"):
        # The poll query, `first_due`, returns one extra row with the next due time.
        assert explained(many, name, "analysed")["Actual Rows"] == 3 + (name == "first_due")
