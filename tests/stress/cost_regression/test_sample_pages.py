"""The number of database pages that a metrics sample reads with two million jobs."""

from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.maintenance import gauges
from relay.operator.status.snapshot import per_destination
from tests.support.engine.backlog import disable_autovacuum, fill
from tests.support.engine.plan import Mode, Planner, Statistics, buffers, seq_scanned_tables
from tests.support.postgres import Postgres

TWO_MILLION = 143_000  # The fixture creates 14 jobs per unit.
MANY = 400  # destinations
DESTINATIONS = ["plain", "lanes", "backoff", "hot", "flight", "expired", "dead", "skipped"]
_FILL_MANY = """
SET session_replication_role = replica;
INSERT INTO outbox.job (destination, topic, payload, claims, status, run_at)
SELECT 'd' || d, 't', '{}', 1, 'pending', now() - n * interval '1 ms'
  FROM generate_series(1, 1250) n, generate_series(1, 400) d;
INSERT INTO outbox.job (destination, topic, payload, claims, status)
SELECT 'stray' || d, 't', '{}', 1, 'pending' FROM generate_series(1, 20000) d;
INSERT INTO outbox.destination (name, topics) SELECT 'd' || d, '{t}' FROM generate_series(1, 400) d;
"""


def statements(destinations: Sequence[str]) -> dict[str, dict[str, object]]:
    """Returns the statements of a sample, with their parameters for these registered destinations."""
    cap = gauges.cap_per_destination(len(destinations))
    max_lanes = per_destination(gauges.MAX_LANES, len(destinations))
    return {
        "sample_lock": {},
        "sample": {},
        "registry": {},
        "status": {"cap": cap, "running": False, "left_out": None, "large": []},
        "lanes": {
            "destinations": list(destinations),
            "max_lanes": max_lanes,
            "first_ids": None,
            "left_out": [],
            "late_ids": [],
            "show": None,
            "cap": gauges.BLOCKED_JOBS_CAP,
            "detailed": False,
        },
        "unrouted": {"cap": gauges.COUNT_CAP},
        "vacuum": {},
        "migrations": {},
    }


@pytest.fixture(scope="module")
def full(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner on a database with two million jobs of all kinds."""
    dsn = postgres.create_database("two_million", template=template)
    fill(dsn, TWO_MILLION)
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.fixture(scope="module")
def wide(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner on a database with 500,000 due jobs for 400 destinations, plus 20,000 unregistered destinations."""
    dsn = postgres.create_database("wide", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        disable_autovacuum(connection)
        connection.execute(_FILL_MANY.encode())
        connection.execute("VACUUM (ANALYZE) outbox.job, outbox.destination")
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_metrics_sample_reads_fewer_than_20_000_pages(full: Planner, mode: Mode, statistics: Statistics) -> None:
    [[jobs]] = full.fetch("SELECT count(*) FROM outbox.job")
    assert jobs > 2_000_000
    with full.use_statistics(statistics):
        plans = {
            name: full.explain(name, parameters, mode, analyze=True)
            for name, parameters in statements(DESTINATIONS).items()
        }
    pages = {name: buffers(plan) for name, plan in plans.items()}
    assert sum(pages.values()) < 20_000, pages
    assert not {table for plan in plans.values() for table in seq_scanned_tables(plan)} & {"job", "attempt"}


@pytest.mark.parametrize("mode", get_args(Mode))
def test_metrics_sample_reads_under_100_pages_per_destination_plus_20_000(wide: Planner, mode: Mode) -> None:
    found = statements([f"d{number}" for number in range(1, MANY + 1)])
    pages = {name: buffers(wide.explain(name, parameters, mode, analyze=True)) for name, parameters in found.items()}
    assert sum(pages.values()) < 100 * MANY + 20_000, pages
