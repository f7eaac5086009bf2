-- Finds conditions that prevent the relay from reading or changing its tables, even though migrations and grants are
-- correct. Returns the kind of problem, the table, an object name, and `stops`, which is true for a fatal problem: a
-- replica would do nothing or misbehave. This query runs before the first claim whenever a sleeping database wakes, so
-- less urgent checks are in hazards.sql.
--
-- Row-level security hides no rows from the table's owner or from a role with BYPASSRLS. It also hides none from a user
-- who has an allow-all policy for every command that the user may run, provided that no restrictive policy applies.
--
-- locks   none: reads the catalog only, and needs no privilege.
-- order   fatal problems first.
WITH relay_table AS (
    SELECT c.oid, c.relname::text AS name, c.relkind, c.relrowsecurity
      FROM pg_class c
     WHERE c.relnamespace = to_regnamespace('outbox')
       AND c.relname IN ('job', 'destination', 'attempt', 'operation', 'sample', 'replica', 'replay', 'replay_job',
                         'backfill', 'backfill_job', 'traffic', 'routing_failure', 'expiry', 'migration', 'endpoint',
                         'endpoint_setting', 'endpoint_chore', 'topic', 'tenant_allowance', 'portal_session', 'mutex',
                         'erasure', 'delivery', 'visit', 'timer', 'last_delivery', 'last_success', 'incident_state', 'response',
                         'orphan_queue', 'orphan_scan', 'service_retention', 'pruned_history', 'pruned_delivery',
                         'sync_state', 'unlisted_topic', 'parked_job', 'routed_copy', 'pruned_lane', 'redrive',
                         'resend_position', 'registration', 'backfill_erasure', 'changed_position', 'lane_start',
                         'query_capture', 'capture_note', 'capture_document', 'capture_scan')
),
policy AS (
    SELECT p.polrelid, p.polpermissive, p.polcmd, pg_get_expr(p.polqual, p.polrelid) AS qual,
           pg_get_expr(p.polwithcheck, p.polrelid) AS withcheck
      FROM pg_policy p
     WHERE EXISTS (SELECT FROM unnest(p.polroles) AS r (oid)
                    WHERE r.oid = 0 OR pg_has_role(r.oid, 'USAGE'))
),
hidden AS (
    SELECT o.*, row_security_active(o.oid)
                AND (EXISTS (SELECT FROM policy p WHERE p.polrelid = o.oid AND NOT p.polpermissive)
                     OR EXISTS (SELECT FROM (VALUES ('r', 'SELECT'), ('a', 'INSERT'), ('w', 'UPDATE'), ('d', 'DELETE'))
                                              AS c (polcmd, privilege)
                                 WHERE has_table_privilege(o.oid, c.privilege)
                                   AND NOT EXISTS (SELECT FROM policy p
                                                    WHERE p.polrelid = o.oid AND p.polpermissive
                                                      AND p.polcmd::text IN ('*', c.polcmd)
                                                      AND coalesce(p.qual, 'true') = 'true'
                                                      AND coalesce(p.withcheck, 'true') = 'true'))) AS hides
      FROM relay_table o
     WHERE o.relrowsecurity
)
SELECT f.kind, f.on_table, f.name, f.stops
  FROM (SELECT 'missing' AS kind, w.name AS on_table, w.what AS name, true AS stops
          FROM (VALUES ('job', 'table'), ('destination', 'table'), ('attempt', 'table'), ('operation', 'table'),
                       ('sample', 'table'), ('replica', 'table'), ('replay', 'table'), ('replay_job', 'table'),
                       ('backfill', 'table'), ('backfill_job', 'table'), ('traffic', 'table'), ('incident_state', 'table'),
                       ('visit', 'table'), ('timer', 'table'), ('last_delivery', 'table'), ('last_success', 'table'),
                       ('routing_failure', 'table'), ('expiry', 'table'), ('delivery', 'table'), ('endpoint', 'table'),
                       ('endpoint_setting', 'table'), ('endpoint_chore', 'table'), ('topic', 'table'),
                       ('tenant_allowance', 'table'), ('portal_session', 'table'), ('mutex', 'table'),
                       ('erasure', 'table'), ('response', 'table'), ('idle', 'sequence'), ('job_id_seq', 'sequence'),
                       ('operation_id_seq', 'sequence'), ('orphan_queue', 'table'), ('orphan_scan', 'table'),
                       ('service_retention', 'table'), ('membership', 'table'), ('shared_pause', 'table'),
                       ('sync_state', 'table'), ('unlisted_topic', 'table'), ('parked_job', 'table'),
                       ('pruned_history', 'table'), ('pruned_delivery', 'table'), ('pruned_lane', 'table'),
                       ('redrive', 'table'), ('resend_position', 'table'), ('registration', 'table'),
                       ('backfill_erasure', 'table'), ('log_deleted_at', 'sequence'),
                       ('changed_position', 'table'), ('lane_start', 'table'), ('query_capture', 'table'),
                       ('capture_note', 'table'), ('capture_document', 'table'), ('capture_scan', 'table'),
                       ('routed_copy', 'table'), ('job_id_stamp', 'sequence')) AS w (name, what)
         WHERE NOT EXISTS (SELECT FROM pg_class c
                            WHERE c.relnamespace = to_regnamespace('outbox') AND c.relname = w.name)
         UNION ALL
        SELECT 'relation', o.name,
               CASE o.relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' WHEN 'f' THEN 'foreign table'
                              WHEN 'p' THEN 'partitioned table' ELSE 'relation of another kind' END, true
          FROM relay_table o
         WHERE o.relkind <> 'r'
         UNION ALL
        SELECT CASE WHEN h.hides THEN 'rows' ELSE 'policies' END, h.name, '', h.hides
          FROM hidden h
         UNION ALL
        SELECT 'rule', o.name, quote_ident(r.rulename), true
          FROM relay_table o
          JOIN pg_rewrite r ON r.ev_class = o.oid
         WHERE r.rulename <> '_RETURN' AND r.ev_enabled <> 'D'
         UNION ALL
        SELECT 'child', o.name, i.inhrelid::regclass::text, true
          FROM relay_table o
          JOIN pg_inherits i ON i.inhparent = o.oid
         UNION ALL
        -- Citus adds this trigger to every table that it manages. Querying the Citus catalogs instead would fail on
        -- servers without Citus.
        SELECT 'distributed', o.name, '', true
          FROM relay_table o
          JOIN pg_trigger t ON t.tgrelid = o.oid
          JOIN pg_proc p ON p.oid = t.tgfoid
         WHERE p.proname = 'citus_truncate_trigger'
       ) f
 ORDER BY f.stops DESC, f.kind, f.on_table, f.name
