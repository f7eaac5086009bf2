"""Periodic work costs no more with many endpoints, whether they are idle or wait in an outage with a backlog."""

from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.engine.claim.store import claim_parameters
from relay.model.claim import Range
from relay.operator.status.snapshot import what_to_count
from tests.support.engine.plan import Planner, Statistics, buffers, scanned

pytestmark = pytest.mark.rest

FEW, MANY = 60, 3_000
BROKEN, HEALTHY = "ep.00000000000000000005", "ep.00000000000000000006"
KEYS = {"key_ids": ["key"]}
LEASE = {"locked_by": "first", "lease_s": 60.0}
OUTCOME = {
    "names": [HEALTHY], "versions": [1], "delivered": [False], "answered": [False], "gone": [False], "failures": [1],
    "errors": ["500"], "waits_s": [None], "retries_s": [5.0], "failures_to_probe": 10, "probe_cap_s": 60.0,
    "failing_after_s": 60.0, "disable_after_s": 600.0, "actor": "test",
    "erred": [True], "at_once": [None], "per_s": [None],
}  # fmt: skip
CASES = {
    "endpoint_newest": {**KEYS, "lookback_s": 2.0, "limit": 100},
    "endpoint_walk": {"after": "ep", "limit": 10, "wanted": 10, "sifts": True},
    "endpoint_changed": {**KEYS, "limit": 10},
    "endpoint_load": {**KEYS, "names": [BROKEN, HEALTHY], "probes": 10, "lease_s": 60.0},
    "endpoint_outcomes": OUTCOME,
    "endpoint_chore_done": {"name": BROKEN, "added": []},
    "endpoint_waiting": {"name": BROKEN, "limit": 10},
    "endpoint_old_jobs": {"after": 0, "age_s": 60.0, "limit": 10},
    "endpoint_lapse": {"disable_after_s": 600.0, "limit": 10, "actor": "test"},
    "first_due": {"known": []},
    "status": what_to_count(None, cap=100, running=True),
    "stranded": {"after_destination": "", "after_entity_key": "", "limit": 1_000, "endpoints": False},
    "claim": {**claim_parameters([Range(BROKEN, 1, 1, 1)], narrow=False), **LEASE, "payload_bytes": 1 << 28},
}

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
        with planner.knowing(statistics):
            plan = planner.explain(name, CASES[name], "generic", analyze=True)
    return plan


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_fifty_times_the_endpoints_do_not_add_to_a_statements_cost(planners, name, statistics):
    few, many = (explained(each, name, statistics) for each in planners)

    assert not scanned(many) & {"job", "endpoint"}
    assert buffers(many) <= 2 * buffers(few) + 20


def test_the_scout_and_the_status_skip_the_endpoints_and_no_destination(planners):
    _, many = planners
    for name in ("first_due", "status"):
        # The scout has a last row for the next due time.
        assert explained(many, name, "analysed")["Actual Rows"] == 3 + (name == "first_due")
