"""The statements for dead letters, retries, erasures and routing read only the indexes in their headers."""

import re
from collections.abc import Iterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.statements import Parameters
from tests.integration.database.test_plans import named_indexes
from tests.support.engine.plan import Mode, Planner, Statistics, buffers, indexes, nodes, scanned
from tests.support.postgres import Postgres

NOTHING: Parameters = dict.fromkeys(
    ("destination", "tenant", "topic", "entity_key", "since", "until", "error", "idempotency_key", "discard_reason")
) | {"exact_error": None}
LANES = [f"order-{n}" for n in range(100)]
CASES: dict[str, Parameters] = {
    "by_id": {"ids": [*range(1, 101)], "max_ages_s": "{}"},
    "behind": {"ids": [*range(1, 101)], "cap": 1000},
    "lock_lanes": {"destinations": ["billing"] * 100, "entity_keys": LANES},
    "discard": {
        "ids": [*range(1, 101)],
        "destinations": ["billing"] * 100,
        "statuses": ["dead"],
        "verb": "discard",
        "actor": "test",
        "why": None,
    },
    "redrive": {"ids": [*range(1, 101)], "actor": "test", "why": None, "force": True, "delivered": True},
    "routable": {"after": 0, "width": 100, "topic": None},
    "retry_ranges": {"destination": None},
    "retries": {
        **NOTHING,
        "destination": "billing",
        "priority": 1,
        "after_run_at": "-infinity",
        "after_id": 0,
        "width": 100,
        "began": "infinity",
    },
    "retry": {"ids": [*range(10_201, 10_301)], "actor": "test", "why": None, "reset_attempts": True},
    "erase": {
        "ids": [*range(5_201, 5_301)],
        "destinations": ["billing"] * 100,
        "discard": True,
        "actor": "test",
        "why": None,
    },
    "route": {"ids": [*range(101, 201)], "actor": "test", "why": None},
}
# Pages for 100 jobs, of which each is read, locked and written twice, with its index entries and its operation.
MOST = 100 * 60


@pytest.fixture(scope="module")
def planner(postgres: Postgres, template: str) -> Iterator[Planner]:
    """100 dead holders of lanes, 100 unrouted and 5,000 blocked jobs, 5,000 delivered ones, and 200 in backoff."""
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
        connection.execute("VACUUM ANALYZE outbox.job")
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_each_statement_reads_only_its_indexes_and_few_pages(
    planner: Planner, name: str, mode: Mode, statistics: Statistics
) -> None:
    with planner.knowing(statistics):
        plan = planner.explain(name, CASES[name], mode, analyze=True)
    assert not scanned(plan) & {"job", "attempt"}
    used = {index for index in indexes(plan) if re.match("job_|attempt_", index)}
    assert used <= named_indexes(name)
    assert any(node.get("Actual Rows", 0) >= 100 for node in nodes(plan))
    assert buffers(plan) <= MOST
