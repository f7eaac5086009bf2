"""Fills the outbox tables with jobs in every state. The size is variable, but the proportions are fixed."""

import psycopg

# Input constraints are skipped for rows with `claims` > 0, so inserting a million rows takes only seconds.
_FILL = """
SET session_replication_role = replica;
SET synchronous_commit = off;
SET maintenance_work_mem = '256MB';

INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload, claims, status, holds_lane,
                        run_at, locked_by, locked_until, finished_at, attempts)
SELECT r.destination, 't', r.entity_key, 'k', '{{}}', 1, r.status,
       r.status <> 'done' AND r.destination <> 'skipped',
       now() + r.due,
       CASE r.status WHEN 'running' THEN CASE r.destination WHEN 'expired' THEN 'gone' ELSE 'first' END END,
       CASE r.status WHEN 'running'
            THEN now() + CASE r.destination WHEN 'expired' THEN -1 ELSE 1 END * interval '1 d' END,
       CASE WHEN r.status IN ('done', 'dead') THEN now() + r.due END, (r.status = 'running')::integer
  FROM (
-- Due, without an entity key.
SELECT 'plain' AS destination, NULL AS entity_key, 'pending' AS status, n * interval '-1 ms' - interval '1 h' AS due
  FROM generate_series(1, 7 * {many}) n
 UNION ALL
-- Due, each the first of its lane, with two blocked jobs behind every tenth.
SELECT 'lanes', 'e' || n, 'pending', n * interval '-1 ms' - interval '1 h' FROM generate_series(1, 2 * {many}) n
 UNION ALL
SELECT 'lanes', 'e' || n, 'blocked', interval '0'
  FROM generate_series(1, 2 * {many}, 10) n, generate_series(1, 2)
 UNION ALL
-- Lanes whose holder is in backoff.
SELECT 'backoff', 'e' || n, 'pending', n * interval '1 ms' + interval '1 d' FROM generate_series(1, {many}) n
 UNION ALL
SELECT 'backoff', 'e' || n, 'blocked', interval '0' FROM generate_series(1, {many}, 2) n
 UNION ALL
-- One entity with very many jobs, the first of them due.
SELECT 'hot', 'hot', CASE n WHEN 1 THEN 'pending' ELSE 'blocked' END, interval '0' FROM generate_series(1, 2 * {many}) n
 UNION ALL
-- In flight: without an entity key, and in lanes with one blocked job behind.
SELECT 'plain', NULL, 'running', interval '0' FROM generate_series(1, 64)
 UNION ALL
SELECT 'flight', 'e' || n, 'running', interval '0' FROM generate_series(1, 64) n
 UNION ALL
SELECT 'flight', 'e' || n, 'blocked', interval '0' FROM generate_series(1, 64) n
 UNION ALL
-- Expired leases.
SELECT 'expired', 'e' || n, 'running', interval '0' FROM generate_series(1, 16) n
 UNION ALL
SELECT 'plain', NULL, 'done', n * interval '-1 ms' - interval '2 d' FROM generate_series(1, {many}) n
 UNION ALL
-- Dead letters that block their lane, and others that do not.
SELECT destination, 'e' || n, 'dead', interval '0'
  FROM generate_series(1, {many} / 10 + 16) n, unnest('{{dead,skipped}}'::text[]) destination
       ) r;
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, duration_s)
SELECT n, 1, 1, now() - interval '2 d', 'first', 'status', 'answered 503', 0.1 FROM generate_series(1, {many}) n;
INSERT INTO outbox.expiry (check_at, job_id) SELECT now() - interval '1 h', n FROM generate_series(1, {many}) n;
INSERT INTO outbox.timer (tenant, topic, name, run_at, created_at, priority, idempotency_key, payload)
SELECT '', 't', n, now() + interval '1 d', now(), 1, n, '{{}}' FROM generate_series(1, {many}) n;
-- Operations on jobs, few of them for one destination.
INSERT INTO outbox.operation (actor, verb, job_id, destination)
SELECT 'ada', 'redrive', n, CASE n % 1000 WHEN 1 THEN 'dead' ELSE 'plain' END FROM generate_series(1, {many}) n;
INSERT INTO outbox.destination (name, topics)
SELECT n, '{{t}}' FROM unnest('{{plain,lanes,backoff,hot,flight,expired,dead,skipped}}'::text[]) n;
"""

_SECONDARY = """
SELECT indexdef, indexname FROM pg_catalog.pg_indexes
 WHERE schemaname = 'outbox' AND tablename = 'job' AND indexname <> 'job_pkey'
"""


def disable_autovacuum(connection: psycopg.Connection) -> None:
    """Disables autovacuum, because new statistics would change query plans in the middle of a test."""
    connection.execute("ALTER TABLE outbox.job SET (autovacuum_enabled = off)")
    connection.execute("ALTER TABLE outbox.attempt SET (autovacuum_enabled = off)")
    connection.execute("ALTER TABLE outbox.operation SET (autovacuum_enabled = off)")
    connection.execute("ALTER TABLE outbox.redrive SET (autovacuum_enabled = off)")


def fill(dsn: str, many: int) -> None:
    """Inserts about 14 * `many` jobs, of which 10 * `many` are pending, and analyzes the tables."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        disable_autovacuum(connection)
        found = connection.execute(_SECONDARY.encode()).fetchall()
        for _, name in found:
            connection.execute(f"DROP INDEX outbox.{name}".encode())
        fill_unanalyzed(connection, many)
        for definition, _ in found:
            connection.execute(definition)
        connection.execute(
            "VACUUM (ANALYZE) outbox.job, outbox.attempt, outbox.operation, outbox.redrive, outbox.destination"
        )


def fill_unanalyzed(connection: psycopg.Connection, many: int) -> None:
    """Inserts the same jobs as `fill`, but does not update the planner statistics."""
    connection.execute(_FILL.format(many=many).encode())
