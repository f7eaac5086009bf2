"""The statements of `relay job cancel` with filters use their indexes, regardless of how many jobs have finished."""

from collections.abc import Iterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from tests.integration.plans.cancel import PLANS
from tests.support.engine.plan import (
    Mode,
    Planner,
    Statistics,
    buffers,
    indexes,
    named_indexes,
    nodes,
    seq_scanned_tables,
)
from tests.support.postgres import Postgres

# The page budget for 100 jobs, as in tests/integration/cli/test_dead_plans.py.
MAX_PAGES = 100 * 60


@pytest.fixture(scope="module")
def planner(postgres: Postgres, template: str) -> Iterator[Planner]:
    """Creates at least 100 unfinished jobs of each kind, and 5,000 delivered jobs."""
    dsn = postgres.create_database("cancelling", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(
            "INSERT INTO outbox.job (destination, entity_key, topic, payload) "
            "SELECT 'billing', CASE WHEN n % 2 = 0 THEN 'order-' || n % 200 END, 'a', '{}' "
            "FROM generate_series(1, 5000) n"
        )
        connection.execute("INSERT INTO outbox.job (topic, payload) SELECT 'a', '{}' FROM generate_series(1, 200)")
        connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload, status, claims, locked_by, locked_until) "
            "SELECT 'billing', 'a', '{}', 'running', 1, 'r', now() FROM generate_series(1, 100)"
        )
        connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane) "
            "SELECT 'billing', 'a', '{}', 'done', now(), false FROM generate_series(1, 5000)"
        )
        connection.execute("VACUUM ANALYZE outbox.job")
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.mark.parametrize("name", PLANS)
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_cancel_statement_uses_only_its_index_within_the_page_budget(
    planner: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    statement, parameters, index = PLANS[name]
    with planner.use_statistics(statistics):
        plan = planner.explain(statement, parameters, mode, analyze=True)
    executed = [node for node in nodes(plan) if node["Actual Loops"]]
    assert not seq_scanned_tables(plan) & {"job", "attempt"}
    read = [node for node in executed if node.get("Index Name", "").startswith("job_")]
    assert {node["Index Name"] for node in read} == {index}
    assert all(node["Actual Rows"] <= 101 for node in read)  # A window function reads one row ahead.
    assert {used for used in indexes(plan) if used.startswith("job_")} <= named_indexes(statement)
    assert any(node.get("Actual Rows", 0) >= 100 for node in executed)
    assert buffers(plan) <= MAX_PAGES
