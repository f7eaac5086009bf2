"""Statements that show a lane stay cheap when all of its jobs have moved, with any planner statistics."""

from contextlib import closing
from typing import get_args

import psycopg
import pytest

from tests.support.engine.backlog import disable_autovacuum
from tests.support.engine.plan import Mode, Planner, Statistics, buffers

pytestmark = pytest.mark.slow

JOBS = 3_000
# The entity `other` moves last, so a scan of changed_position in the wrong index would have to pass its jobs.
_FILL = f"""
INSERT INTO outbox.destination (name) VALUES ('a');
INSERT INTO outbox.job (destination, entity_key, topic, payload)
SELECT 'a', e, 't', '1' FROM unnest('{{hot,other}}'::text[]) AS e, generate_series(1, {JOBS}) ORDER BY e;
UPDATE outbox.job SET relay_sequence = id + 2 * {JOBS} WHERE true
"""  # noqa: S608


@pytest.fixture(scope="module")
def planner(postgres, template):
    dsn = postgres.create_database("moved_job_plans", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        disable_autovacuum(connection)
        connection.execute(_FILL)
    with closing(Planner(dsn)) as planner:
        yield planner


@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize(
    ("name", "max_buffers"),
    [
        ("moved_jobs", 10),
        ("job_at_position", 10),
        ("count_behind", 100),
        ("lane_first_jobs", 500),
        ("job_results", 1_000),
    ],
)
def test_statement_does_not_read_the_moved_jobs_once_per_job(planner, name, max_buffers, mode):
    [(first_id,)] = planner.fetch("SELECT min(id) FROM outbox.job")
    parameters = {
        "ids": [*range(first_id, first_id + (100 if name == "job_results" else 1))],
        "positions": [first_id + 2 * JOBS],
        "destination": "a",
        "entity_key": "hot",
        "after": 2**62,
        "descending": True,
        "response_bytes": 0,
        **dict.fromkeys(("batch_size", "cap", "limit"), 10),
    }
    for statistics in get_args(Statistics):
        with planner.use_statistics(statistics):
            cost = [buffers(planner.explain(name, parameters, mode, analyze=True)) for _ in range(2)][-1]
        assert cost <= max_buffers, statistics
