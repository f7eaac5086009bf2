"""The statements for dead letters, retries, erasure and routing use only the indexes listed in their SQL headers."""

import re
from collections.abc import Iterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from tests.integration.plans.dead import CASES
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

# The page budget for 100 jobs. Each job is read, locked and written twice, along with its index entries and its
# operation record.
MAX_PAGES = 100 * 60


@pytest.fixture(scope="module")
def planner(postgres: Postgres, template: str) -> Iterator[Planner]:
    """Creates 100 moved, blocking dead letters, and 100 unrouted, 5,000 blocked, 5,000 done and 200 retrying jobs."""
    dsn = postgres.create_database("dead_letters", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(
            "INSERT INTO outbox.job (destination, entity_key, topic, payload, status, finished_at, holds_lane) "
            "SELECT 'billing', 'order-' || n, 'a', '{}', 'dead', now(), true FROM generate_series(0, 99) AS n"
        )
        connection.execute("INSERT INTO outbox.job (topic, payload) SELECT 'a', '{}' FROM generate_series(1, 100)")
        connection.execute(
            "INSERT INTO outbox.job (destination, entity_key, topic, payload, status) "
            "SELECT 'billing', 'order-' || n % 200, 'a', '{}', 'blocked' FROM generate_series(1, 5000) AS n"
        )
        connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane) "
            "SELECT 'billing', 'a', '{}', 'done', now(), false FROM generate_series(1, 5000)"
        )
        connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload, run_at, attempts, claims) "
            "SELECT CASE WHEN n <= 100 THEN 'billing' ELSE 'one-of-' || n END, 'a', '{}', now() + interval '1 d', 1, 1 "
            "FROM generate_series(1, 200) AS n"
        )
        connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{a}'), ('search', '{a}')")
        connection.execute("UPDATE outbox.job SET relay_sequence = nextval('outbox.job_id_seq') WHERE status = 'dead'")
        connection.execute("VACUUM ANALYZE outbox.job")
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_statement_uses_only_its_declared_indexes_within_the_page_budget(
    planner: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    with planner.use_statistics(statistics):
        plan = planner.explain(name, CASES[name], mode, analyze=True)
    assert not seq_scanned_tables(plan) & {"job", "attempt"}
    used = {index for index in indexes(plan) if re.match("job_|attempt_", index)}
    assert used <= named_indexes(name)
    assert any(node.get("Actual Rows", 0) >= 100 for node in nodes(plan))
    assert buffers(plan) <= MAX_PAGES
