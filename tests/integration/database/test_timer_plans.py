"""The cost of the timer queries in findings and CLI commands does not grow with the number of timers."""

from contextlib import closing

import pytest

from relay.operator.findings.diagnosis import precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.timers import TimerSelection
from tests.support.engine.plan import Planner, buffers

pytestmark = pytest.mark.slow

FILL = """
INSERT INTO outbox.timer (tenant, topic, name, run_at, created_at, priority, idempotency_key, payload)
SELECT 'tenant-' || n %% 1000, 'a', n, now() + interval '1 d' + n * interval '1 s', '2020-01-01Z', 1, n, '{}'
  FROM generate_series(1, %s) n
"""
TENANT = {"tenant": "tenant-7", "erased_at": None}
STATEMENTS = {
    "finding_outbox": {},
    "may_have_findings": precheck_statement(ExpectedConfig({}, 0))[1],
    "sample_scope": {"cap": 5_000, "captures": "[]"},
    "timer_next": {"limit": 5, "set_aside": False},
    "timer_scan": dict.fromkeys(TimerSelection.__slots__)
    | {
        "set_aside": False,
        "after_tenant": "tenant-7",
        "after_topic": "",
        "after_name": "",
        "batch_size": 5,
        "limit": 5,
    },
    "timer_delete": {"tenants": ["tenant-7"], "topics": ["a"], "names": ["7"], "created": ["2020-01-01Z"]}
    | {"verb": "cancel", "actor": "ada", "why": None},
    "tenant_timers": TENANT,
    "tenant_timers_delete": {**TENANT, "limit": 5},
}


async def test_no_statement_reads_all_timers(connection, database):
    await connection.execute(FILL, [30_000])
    read = {}
    with closing(Planner(database)) as planner:
        for name, parameters in STATEMENTS.items():
            # The first run also reads the catalog.
            for _ in range(2):
                with planner.use_statistics("analysed"):
                    read[name] = buffers(planner.explain(name, parameters, "generic", analyze=True))
    # The table and each of its two non-partial indexes have more than 70 pages, so a full scan would fail the test.
    assert {name: pages for name, pages in read.items() if pages > 70} == {}
