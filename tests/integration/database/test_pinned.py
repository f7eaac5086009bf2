"""Every statement that reads a growing table has a test of its plan."""

import re

from relay.database.statements import SQL
from tests.integration.cli import test_dead_plans, test_job_cancel_plans, test_job_list
from tests.integration.database import test_endpoint_plans, test_plans
from tests.integration.endpoints import test_tenant_plans

READS = re.compile(r"\b(?:FROM|JOIN|UPDATE|USING)\s+outbox\.(?:job|attempt|operation)\b")
COMMENT = re.compile("--.*")


def test_every_statement_on_a_growing_table_has_a_plan_test() -> None:
    reads = {name for name, text in SQL.items() if READS.search(COMMENT.sub("", text.decode()))}
    pinned = {case.statement for case in test_plans.CASES.values()} | set(test_dead_plans.CASES)
    pinned |= {statement for statement, _, _ in test_job_cancel_plans.PLANS.values()}
    pinned |= {statement for statement, _ in test_job_list.PLANS.values()}
    pinned |= set(test_tenant_plans.CASES) | set(test_endpoint_plans.CASES)
    # Their cost grows with the backlog, so they have tests of their own.
    pinned |= {"unfinished_ids", *test_plans.COUNTS, *test_plans.SEARCHES}
    # It runs once, before a migration that reads the whole table too.
    assert reads - pinned == {"finite_times"}
    assert {"claim", "settle", "attempts", "operations"} <= reads
