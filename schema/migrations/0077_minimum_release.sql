-- Ends support for replicas before release 1.20.0, and gives the trigger functions conventional names.
--
-- why:          the relay no longer checks whether each replica supports a feature, so an older replica would silently
--               ignore settings such as body templates
-- locks:        ACCESS EXCLUSIVE on outbox.replica, briefly
-- old replicas: may run
-- transaction:  one

-- Only triggers call the renamed functions, and they refer to them by OID.
-- squawk-ignore-file renaming-object

-- Release 1.20.0 takes a replica that omits these columns for an old one. The lock also keeps replicas from joining
-- during the check below.
ALTER TABLE outbox.replica
    ALTER COLUMN knows_rules SET DEFAULT true,
    ALTER COLUMN knows_endpoints SET DEFAULT true,
    ALTER COLUMN knows_planned SET DEFAULT true;

COMMENT ON COLUMN outbox.replica.knows_rules IS NULL;

DO $$
DECLARE
    names text;
    wait_s numeric;
    only_visits boolean;
BEGIN
    -- A replica counts until its heartbeat expires or, if it lets the database sleep, until it has missed two visits.
    WITH seen (name, version, until, is_visit) AS (
        SELECT r.name, r.version, r.seen_at + interval '15 s', false
          FROM outbox.replica r
         WHERE r.seen_at <= clock_timestamp() + interval '15 s'
         UNION ALL
        SELECT v.seen_by, v.version, v.seen_at + (2 * v.every_s + 30) * interval '1 s', true
          FROM outbox.visit v
         UNION ALL
        SELECT f.value ->> 'name', f.value ->> 'version', to_timestamp((f.value ->> 'until')::float8), true
          FROM outbox.visit v
         CROSS JOIN LATERAL jsonb_each(v.findings) f
    )
    SELECT string_agg(DISTINCT s.name || ' (' || s.version || ')', ', '),
           ceil(extract(epoch FROM max(s.until) - now())), bool_and(s.is_visit)
      INTO names, wait_s, only_visits
      FROM seen s
     WHERE s.until > now()
       AND string_to_array(substring(s.version FROM '^[0-9]+[.][0-9]+'), '.')::integer[] < ARRAY[1, 20];
    IF names IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'object_in_use', MESSAGE =
            'replicas older than release 1.20.0 are using this database: ' || names || '; stop them, and migrate again. '
            || 'If they have already stopped, wait ' || wait_s || ' s for their records to expire'
            || CASE WHEN only_visits THEN ', or run: DELETE FROM outbox.visit WHERE true' ELSE '' END;
    END IF;
END
$$;

-- A release does not start if it finds this flag on a migration that it does not know. Release 1.20.0 is the first that
-- knows migration 76, so this excludes exactly the older releases.
UPDATE outbox.migration SET old_replicas_may_run = false WHERE version = 76;

-- Clear two values that only older replicas wrote: an idle flag that never expires, and a truncated list of job ids.
SELECT setval('outbox.idle', 0) WHERE pg_sequence_last_value('outbox.idle') = 1;
UPDATE outbox.sample SET mark = NULL WHERE mark -> 'ids' -> 19999 IS NOT NULL;

ALTER FUNCTION outbox.announce_endpoint() RENAME TO notify_endpoint_change;
ALTER FUNCTION outbox.forget_attempts() RENAME TO prune_attempts;
ALTER FUNCTION outbox.forget_deliveries() RENAME TO delete_deliveries;
ALTER FUNCTION outbox.forget_response() RENAME TO delete_response;
ALTER FUNCTION outbox.keep_endpoint() RENAME TO maintain_endpoint;
ALTER FUNCTION outbox.refuse_update() RENAME TO reject_invalid_job;
ALTER FUNCTION outbox.tell_backfill() RENAME TO write_backfill_event;
ALTER FUNCTION outbox.tell_endpoint() RENAME TO write_endpoint_event;
ALTER FUNCTION outbox.tell_failure() RENAME TO write_failure_event;
ALTER FUNCTION outbox.tell_operations() RENAME TO write_operation_events;
ALTER FUNCTION outbox.tell_pause() RENAME TO write_pause_event;
ALTER FUNCTION outbox.tell_replay() RENAME TO write_replay_event;
