"""Statements that show a lane stay cheap when all of its jobs have moved, with any planner statistics."""

from contextlib import closing
from typing import get_args

import psycopg
import pytest

from tests.support.engine.backlog import disable_autovacuum
from tests.support.engine.plan import Mode, Planner, Statistics, buffers

pytestmark = pytest.mark.slow

JOBS = 3_000
DEAD_JOBS = 1_000
_UNFINISHED = "holds_lane = true, finished_at = NULL"
# The entity `other` moves last, so a scan of changed_position in the wrong index would have to pass its jobs.
_FILL = f"""
INSERT INTO outbox.destination (name) VALUES ('a');
INSERT INTO outbox.job (destination, entity_key, topic, payload)
SELECT 'a', e, 't', '1' FROM unnest('{{hot,other}}'::text[]) AS e, generate_series(1, {JOBS}) ORDER BY e;
UPDATE outbox.job SET relay_sequence = id + 2 * {JOBS} WHERE true;
INSERT INTO outbox.job (destination, entity_key, topic, payload, status, holds_lane, finished_at, relay_sequence)
SELECT 'a', 'dead', 't', '1', 'dead', false, now(), currval('outbox.job_id_seq') + 4 * {JOBS}
  FROM generate_series(1, {DEAD_JOBS});
INSERT INTO outbox.job (destination, entity_key, topic, payload) VALUES ('a', 'dead', 't', '1')
"""  # noqa: S608


@pytest.fixture(scope="module")
def filled(postgres, template):
    dsn = postgres.create_database("moved_job_plans", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        disable_autovacuum(connection)
        connection.execute(_FILL)
    return dsn


@pytest.fixture(scope="module")
def planner(filled):
    with closing(Planner(filled)) as planner:
        yield planner


@pytest.fixture
def connection(filled):
    """A connection whose changes are rolled back."""
    with closing(psycopg.connect(filled)) as connection:
        yield connection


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


@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_check_for_newer_jobs_does_not_look_up_the_moved_dead_letters(planner, statistics):
    """A bulk redrive runs this check for every batch. The job that overtook the dead letters is waiting."""
    explain = "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT * FROM outbox.newest_jobs('a', 'dead', 0)"
    with planner.use_statistics(statistics):
        [[[explained]]] = [planner.fetch(explain) for _ in range(2)][-1]
    assert buffers(explained["Plan"]) <= DEAD_JOBS // 2


@pytest.mark.parametrize(
    ("change", "is_sent", "is_waiting"),
    [
        ("status = 'done'", True, False),
        (f"status = 'running', {_UNFINISHED}, claims = 1, locked_by = 'r', locked_until = now()", True, True),
        (f"status = 'pending', {_UNFINISHED}", False, True),
        ("redrive = true", True, False),
    ],
    ids=["delivered", "running", "waiting", "died during a resend"],
)
def test_check_for_newer_jobs_finds_a_job_among_the_moved_dead_letters(connection, change, is_sent, is_waiting):
    job_id, position = connection.execute(
        f"UPDATE outbox.job SET {change} WHERE id = (SELECT min(id) + 500 FROM outbox.job WHERE status = 'dead')"  # noqa: S608
        " RETURNING id, relay_sequence"
    ).fetchone()
    connection.execute(
        "INSERT INTO outbox.delivery (job_id, delivered_at, attempt)"
        " SELECT id, now(), 1 FROM outbox.job WHERE id = %s AND redrive",
        [job_id],
    )
    sent, waiting = connection.execute("SELECT * FROM outbox.newest_jobs('a', 'dead', 0)").fetchone()
    assert (sent == position, waiting == position) == (is_sent, is_waiting)
