-- Aborts a migration while a replica older than the setting `outbox.oldest_release`, such as 1.21, uses the database.
--
-- A replica counts until its heartbeat expires or, if it lets the database sleep, until it has missed two visits.
--
-- locks   none of its own. For the final check, the caller has locked outbox.replica, so that no replica can join.
DO $$
DECLARE
    oldest text := pg_catalog.current_setting('outbox.oldest_release');
    names text;
    wait_s numeric;
    only_visits boolean;
BEGIN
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
       AND string_to_array(substring(s.version FROM '^[0-9]+[.][0-9]+'), '.')::integer[]
           < string_to_array(oldest, '.')::integer[];
    IF names IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'object_in_use', MESSAGE =
            'replicas older than release ' || oldest || '.0 are using this database: ' || names
            || '; stop them, and migrate again, or avoid downtime by upgrading one minor release at a time. If they have '
            || 'already stopped, wait ' || wait_s
            || ' s for their records to expire'
            || CASE WHEN only_visits THEN ', or run: DELETE FROM outbox.visit WHERE true' ELSE '' END;
    END IF;
END
$$
