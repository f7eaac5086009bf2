"""The checker used by the chaos and interleaving tests detects jobs that were discarded although no rule applied."""

import psycopg

from tests.support.history import INSTALL_HISTORY, rules

JOBS = b"""
INSERT INTO outbox.job (destination, entity_key, topic, payload, expires_at)
VALUES ('rules', 'e', 'state', '{"wanted": true}', now() + interval '1 day'),
       ('rules', 'e', 'state', '{"wanted": true}', NULL),
       ('rules', 'e', 'state', '{"wanted": true}', NULL),
       ('rules', 'e', 'note', '{"wanted": true}', NULL),
       ('rules', 'e', 'state', '{"wanted": true}', NULL),
       ('rules', 'e', 'state', '{"wanted": true}', NULL),
       ('rules', 'e', 'state', '{"wanted": false}', NULL),
       ('rules', 'e', 'note', '{"wanted": true}', '2020-01-01')
"""
DISCARD = b"""
UPDATE outbox.job
   SET status = 'discarded', holds_lane = false, finished_at = now(), discard_reason = %s, superseded_by = %s
 WHERE id = %s
"""
# Each tuple is (discard reason, id of the superseding job, job id).
WRONG = [("expired", None, 1), ("filtered", None, 2), ("superseded", 5, 3)]
RIGHT = [("superseded", 6, 5), ("filtered", None, 7), ("expired", None, 8)]


async def test_oracle_reports_exactly_the_wrongly_discarded_jobs(postgres, template):
    dsn = postgres.create_database("discard_oracle", template=template)
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        await connection.execute(INSTALL_HISTORY)
        await connection.execute(JOBS)
        for discard in WRONG + RIGHT:
            await connection.execute(DISCARD, discard)
        found = await rules.wrongly_unsent(connection, [rules.NAME], max_age_s=86_400 * 7)
    assert sorted(message for _, message in found) == [
        f"job {id_} of rules was wrongly discarded as {reason}" for reason, _, id_ in WRONG
    ]
