"""A step of a resend reads a bounded number of buffers in a long lane of moved jobs, with any planner statistics."""

from contextlib import closing
from typing import get_args

import psycopg
import pytest

from tests.support.engine.plan import Mode, Planner, Statistics, buffers

# The lane `e` has been delivered and collected by a replay. Its jobs moved in reverse, after those of another lane.
# One job shortly after the middle is waiting.
FILL = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, finished_at)
SELECT 'a', 't', key, '1', 'done', false, now() FROM unnest('{other,e}'::text[]) key, generate_series(1, 1500);
UPDATE outbox.job j SET relay_sequence = m.position
  FROM (SELECT o.id, nextval('outbox.job_id_seq') AS position
          FROM (SELECT id FROM outbox.job ORDER BY entity_key DESC, id DESC) o) m
 WHERE j.id = m.id;
INSERT INTO outbox.replay_job (replay_id, entity_key, job_id, redrive, attempts, priority, run_at, finished_at)
SELECT 1, entity_key, id, false, 1, 2, now(), finished_at FROM outbox.job WHERE entity_key = 'e';
UPDATE outbox.job SET status = 'pending', holds_lane = true, finished_at = NULL
 WHERE id = (SELECT id FROM outbox.job WHERE entity_key = 'e' ORDER BY relay_sequence OFFSET 760 LIMIT 1);
ANALYZE
"""
MIDDLE = "SELECT id, relay_sequence FROM outbox.job WHERE entity_key = 'e' ORDER BY 2 OFFSET 750 LIMIT 1"
JUST_RESENT = """
WITH settled AS (UPDATE outbox.job SET finished_at = now(), redrive = true WHERE id = %s RETURNING id)
INSERT INTO outbox.delivery (job_id, delivered_at, attempt, resend)
SELECT id, now(), 1, 'begun' FROM settled RETURNING 1
"""


@pytest.fixture(scope="module")
def planner(postgres, template):
    dsn = postgres.create_database("moved_resend_plans", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(FILL)
    with closing(Planner(dsn)) as found:
        yield found


@pytest.mark.parametrize("statement", ["replay_due", "resend_follow"])
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("statistics", get_args(Statistics))
def test_step_in_the_middle_of_the_lane_reads_only_the_next_jobs(planner, statement, mode, statistics):
    [(job_id, position)] = planner.fetch(MIDDLE)
    parameters = {"id": 1, "batch_size": 2, "start_entity_key": "e", "start_position": position}
    parameters |= {"ids": [job_id], "arrived": [True], "cap": 2, "actor": "ada", "why": None}
    for _ in range(2):  # the first execution also reads the system catalog
        with planner.use_statistics(statistics):
            planner.fetch(JUST_RESENT, job_id)
            plan = planner.explain(statement, parameters, mode, analyze=True)
    assert buffers(plan) < 300
