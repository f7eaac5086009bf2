-- The privileges that a replica needs and the connected role lacks.
--
-- locks   none.
WITH needed AS (
    SELECT regexp_replace(replace(t.privileges, ' ', ', '), ', ([A-Z]+)$', E' and \\1') || ' on outbox.' || t.name AS what,
           (SELECT bool_and(has_table_privilege('outbox.' || t.name, p.privilege))
              FROM string_to_table(t.privileges, ' ') AS p (privilege)) AS granted
      FROM (VALUES ('job', 'SELECT UPDATE DELETE'),
                   ('destination', 'SELECT INSERT UPDATE'),
                   ('last_delivery', 'SELECT INSERT UPDATE'),
                   ('last_success', 'SELECT INSERT UPDATE'),
                   ('incident_state', 'SELECT INSERT UPDATE'),
                   ('attempt', 'SELECT INSERT UPDATE DELETE'),
                   ('orphan_queue', 'SELECT INSERT DELETE'),
                   ('membership', 'SELECT INSERT UPDATE'),
                   ('shared_pause', 'SELECT INSERT UPDATE'),
                   ('service_retention', 'SELECT INSERT UPDATE DELETE'),
                   ('orphan_scan', 'SELECT INSERT UPDATE'),
                   ('pruned_history', 'SELECT INSERT UPDATE'),
                   ('pruned_delivery', 'SELECT INSERT UPDATE'),
                   ('pruned_lane', 'SELECT INSERT UPDATE DELETE'),
                   ('delivery', 'SELECT INSERT UPDATE DELETE'),
                   ('response', 'SELECT INSERT UPDATE'),
                   ('operation', 'SELECT INSERT'),
                   ('redrive', 'SELECT'),
                   ('resend_position', 'SELECT'),
                   ('registration', 'SELECT'),
                   ('backfill_erasure', 'SELECT DELETE'),
                   ('sample', 'SELECT INSERT UPDATE'),
                   ('visit', 'SELECT INSERT UPDATE DELETE'),
                   ('replica', 'SELECT INSERT UPDATE DELETE'),
                   ('sync_state', 'SELECT INSERT UPDATE'),
                   ('unlisted_topic', 'SELECT INSERT UPDATE DELETE'),
                   ('parked_job', 'SELECT INSERT UPDATE DELETE'),
                   ('replay', 'SELECT INSERT UPDATE'),
                   ('backfill', 'SELECT INSERT UPDATE'),
                   ('replay_job', 'SELECT INSERT UPDATE DELETE'),
                   ('routing_failure', 'SELECT INSERT DELETE'),
                   ('routed_copy', 'SELECT'),
                   ('query_capture', 'SELECT'),
                   ('capture_note', 'SELECT'),
                   ('capture_document', 'SELECT'),
                   ('capture_scan', 'SELECT'),
                   ('changed_position', 'SELECT'),
                   ('lane_start', 'SELECT INSERT UPDATE DELETE'),
                   ('mutex', 'SELECT INSERT UPDATE'),
                   ('erasure', 'SELECT INSERT UPDATE'),
                   ('expiry', 'SELECT INSERT UPDATE DELETE'),
                   ('timer', 'SELECT UPDATE DELETE'),
                   ('endpoint', 'SELECT UPDATE'),
                   ('endpoint_setting', 'SELECT INSERT UPDATE'),
                   ('endpoint_chore', 'SELECT INSERT UPDATE DELETE'),
                   ('topic', 'SELECT INSERT UPDATE DELETE'),
                   ('tenant_allowance', 'SELECT INSERT UPDATE DELETE'),
                   ('portal_session', 'SELECT INSERT UPDATE DELETE'),
                   ('traffic', 'SELECT INSERT UPDATE DELETE')) AS t (name, privileges)
     UNION ALL
    SELECT 'SELECT on sequences outbox.job_id_seq and outbox.operation_id_seq',
           has_sequence_privilege('outbox.job_id_seq', 'SELECT')
           AND has_sequence_privilege('outbox.operation_id_seq', 'SELECT')
     UNION ALL
    SELECT 'SELECT on sequence outbox.log_deleted_at', has_sequence_privilege('outbox.log_deleted_at', 'SELECT')
     UNION ALL
    SELECT 'SELECT and UPDATE on sequence outbox.idle',
           has_sequence_privilege('outbox.idle', 'SELECT') AND has_sequence_privilege('outbox.idle', 'UPDATE')
     UNION ALL
    SELECT 'EXECUTE on function outbox.write_event',
           has_function_privilege('outbox.write_event(text, text, json)', 'EXECUTE')
)
SELECT n.what FROM needed n WHERE NOT n.granted
