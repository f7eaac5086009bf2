-- Counts the rows that a snapshot holds at capture-fault.
--
-- why:          a snapshot reported held rows as sent
-- locks:        none
-- old replicas: may run
-- transaction:  one

CREATE OR REPLACE FUNCTION outbox.capture_snapshot(table_row anyelement, destination text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    d record := outbox.capture_of_type(pg_typeof(table_row));
    e record := (outbox_capture.read(
        'snapshot', table_row, table_row, d.source, d.key, d.columns, d.changed, d.tenant, d.shape, d.as_text))[1];
BEGIN
    INSERT INTO outbox.job (topic, entity_key, tenant, destination, payload)
    VALUES (d.topic || '.created', d.topic || ':' || e.id, e.tenant,
            CASE WHEN e.fault THEN 'capture-fault' ELSE capture_snapshot.destination END, e.payload);
    RETURN e.fault IS NOT TRUE;
END
$$;

COMMENT ON FUNCTION outbox.capture_snapshot IS
    'Inserts the job for an existing row of a captured table. Returns false if the job is held at capture-fault.';

-- The function gains an output parameter. Earlier releases select its columns by name.
-- squawk-ignore ban-drop-function
DROP FUNCTION outbox.snapshot_step(regclass, text, integer);

CREATE FUNCTION outbox.snapshot_step(
    tbl regclass, destination text, most integer,
    OUT sent bigint, OUT sent_now bigint, OUT locked bigint, OUT restarted boolean, OUT finished boolean,
    OUT held bigint
)
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    -- Raise an error instead of silently omitting rows that a row-level security policy hides.
    SET row_security = off
    -- Shorter than deadlock_timeout, so that in a deadlock with an application's migration, this function is the one to
    -- fail.
    SET lock_timeout = '250ms'
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
    -- Works around a crash in PostgreSQL 18.6, which occurs when a subquery with partition pruning is executed again
    -- after locking a concurrently updated row. As a result, each key is looked up in every partition.
    SET enable_partition_pruning = off
    SET datestyle = 'ISO' SET intervalstyle = 'iso_8601' SET extra_float_digits = 1 SET lc_monetary = 'C'
AS $$
DECLARE
    state record;
    definition jsonb;
    key record;
    -- The rows of other tables count if their changes make this capture's events. That holds for partitions, and for
    -- inheriting tables to which an extension copies the triggers.
    only_word text := (
        WITH RECURSIVE child (id) AS (
            SELECT i.inhrelid FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhparent WHERE c.oid = tbl AND c.relkind = 'r'
             UNION ALL
            SELECT i.inhrelid FROM child c JOIN pg_inherits i ON i.inhparent = c.id)
        SELECT coalesce(min('ONLY '::text), '')
          FROM child c
         WHERE ARRAY(SELECT t.tgname FROM pg_trigger t
                      WHERE t.tgrelid = c.id AND t.tgname IN ('outbox_capture', 'outbox_capture_insert'))
               <> '{outbox_capture_insert}');
    name text;
    identity jsonb;
    last_key jsonb;
    after_key jsonb;
    queue jsonb;
    room integer;
    page jsonb;
    held_now bigint;
BEGIN
    SELECT * INTO state FROM outbox.snapshot_lock(tbl, destination, false);
    SELECT state.sent, 0, 0, false, state.finished_at IS NOT NULL, coalesce((state.progress ->> 'held')::bigint, 0)
      INTO sent, sent_now, locked, restarted, finished, held;
    IF sent IS NULL OR finished THEN
        RETURN;
    END IF;
    BEGIN
        EXECUTE format('LOCK TABLE %s%s IN ROW SHARE MODE', only_word, tbl);
    EXCEPTION WHEN undefined_table THEN
        RAISE EXCEPTION 'the table has just been renamed or dropped' USING ERRCODE = 'lock_not_available';
    END;
    name := tbl;
    definition := outbox.capture_definition(tbl);
    IF to_jsonb(outbox.capture_key(tbl)) IS DISTINCT FROM definition -> 'key'
       OR definition ->> 'tenant' IS NOT NULL AND NOT EXISTS (
            SELECT FROM pg_attribute a WHERE a.attrelid = tbl AND a.attname = definition ->> 'tenant') THEN
        RAISE EXCEPTION 'the primary key or the tenant''s column of % has changed since it was captured', tbl
            USING ERRCODE = 'invalid_table_definition', HINT = 'Capture it again.';
    ELSIF outbox.capture_successor(tbl) IS NOT NULL THEN
        RAISE EXCEPTION '% has taken the place of %, whose rows may be outdated', outbox.capture_successor(tbl), tbl
            USING ERRCODE = 'invalid_table_definition', HINT = 'Move the capture, or capture this table again.';
    END IF;

    -- `value` is a format: its argument is the expression that has a key.
    SELECT string_agg(format('t.%I%s', a.attname, '::' || base.type), ', ' ORDER BY u.place) AS columns,
           string_agg(format('t.%I DESC', a.attname), ', ' ORDER BY u.place) AS descending,
           string_agg(format('pg_catalog.concat(t.%I)', a.attname), ', ' ORDER BY u.place) AS texts,
           string_agg(format('(%%1$s ->> %s)::%s', u.place - 1,
                             replace(coalesce(base.type, format_type(a.atttypid, a.atttypmod)), '%', '%%')),
                      ', ' ORDER BY u.place) AS value,
           jsonb_agg(ARRAY[a.atttypid, a.attcollation] ORDER BY u.place) AS types,
           string_agg(o.opcnamespace::regnamespace::text, ', ') AS schemas
      INTO key
      FROM pg_index i
     CROSS JOIN unnest(i.indkey::int2[], i.indclass::oid[]) WITH ORDINALITY u (number, class, place)
      JOIN pg_attribute a ON a.attrelid = tbl AND a.attnum = u.number
      JOIN pg_opclass o ON o.oid = u.class
      -- A domain is compared as its base type: it lacks the operators of an enum, and old keys may break its constraints.
      LEFT JOIN LATERAL (
           WITH RECURSIVE below (id, depth) AS (
               SELECT a.atttypid, 0
                UNION ALL
               SELECT y.typbasetype, b.depth + 1 FROM below b JOIN pg_type y ON y.oid = b.id WHERE y.typtype = 'd')
           SELECT format_type(b.id, -1) FROM below b WHERE b.depth > 0 ORDER BY b.depth DESC LIMIT 1) base (type) ON true
     WHERE i.indrelid = tbl AND i.indisprimary;

    -- The trigger has another OID if the capture was removed in between, and so may have missed changes.
    identity := jsonb_build_array(definition - '{source,partition}'::text[], key.types,
                                  (SELECT t.oid FROM pg_trigger t WHERE t.tgrelid = tbl AND t.tgname = 'outbox_capture'));
    IF state.progress -> 'of' = identity THEN
        last_key := nullif(state.progress -> 'last', 'null');
        after_key := nullif(state.progress -> 'after', 'null');
        queue := state.progress -> 'queue';
    ELSE
        restarted := state.progress <> '{}';
        sent := 0;
        held := 0;
        queue := '[]';
        EXECUTE format('SELECT jsonb_build_array(%s) FROM %s%s t ORDER BY %s LIMIT 1',
                       key.texts, only_word, name, key.descending) INTO last_key;
    END IF;

    -- The operators of a type such as citext lie in its extension's schema. Without them, > would disagree with ORDER BY.
    PERFORM set_config('search_path', format('pg_catalog, %s, pg_temp', key.schemas), true);
    room := least(most, 1000 - pg_catalog.jsonb_array_length(queue));
    IF last_key IS NOT NULL AND room > 0 THEN
        EXECUTE pg_catalog.format(
            'SELECT pg_catalog.to_jsonb(ARRAY('
            '    SELECT pg_catalog.jsonb_build_array(%s) FROM %s%s t WHERE (%4$s) <= (%s) AND %s ORDER BY %4$s LIMIT $3))',
            key.texts, only_word, name, key.columns, pg_catalog.format(key.value, '$1'),
            CASE WHEN after_key IS NULL THEN 'true'
                 ELSE pg_catalog.format('(%s) > (%s)', key.columns, pg_catalog.format(key.value, '$2')) END)
           INTO page USING last_key, after_key, room;
        queue := queue || page;
        after_key := page -> -1;
        last_key := CASE WHEN pg_catalog.jsonb_array_length(page) = room THEN last_key END;
    END IF;
    -- A row that cannot be locked goes to the end of the queue. One that is gone has had its own event.
    EXECUTE pg_catalog.format($step$
        WITH tried AS MATERIALIZED (
            SELECT q.key, q.place,
                   CASE WHEN q.place > 1 AND (q.place > $3 OR pg_catalog.clock_timestamp() > $4) THEN 'later'
                        ELSE coalesce(
                            (SELECT CASE WHEN outbox.capture_snapshot(l.r, $2) THEN 'sent' ELSE 'held' END
                               FROM (SELECT t.*::%2$s AS r FROM %1$s%2$s t WHERE (%3$s) = (%4$s) FOR SHARE SKIP LOCKED) l),
                            (SELECT 'locked' FROM %1$s%2$s t WHERE (%3$s) = (%4$s)))
                   END AS outcome
              FROM pg_catalog.jsonb_array_elements($1) WITH ORDINALITY q (key, place))
        SELECT pg_catalog.count(*) FILTER (WHERE outcome IN ('sent', 'held')),
               pg_catalog.count(*) FILTER (WHERE outcome = 'held'), pg_catalog.count(*) FILTER (WHERE outcome = 'locked'),
               coalesce(pg_catalog.jsonb_agg(key ORDER BY outcome = 'locked', place)
                            FILTER (WHERE outcome IN ('later', 'locked')), '[]')
          FROM tried$step$, only_word, name, key.columns, pg_catalog.format(key.value, 'q.key'))
       INTO sent_now, held_now, locked, queue
      USING queue, destination, most, pg_catalog.clock_timestamp() + interval '100 ms';
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);

    sent := sent + sent_now - held_now;
    held := held + held_now;
    finished := last_key IS NULL AND queue = '[]';
    PERFORM outbox.snapshot_save(
        tbl, destination,
        CASE WHEN finished THEN '{}'
             ELSE jsonb_build_object('of', identity, 'last', last_key, 'after', after_key, 'queue', queue,
                                     'held', held) END,
        sent);
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.snapshot_step FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.snapshot_step TO outbox_producer;
