-- Functions that `relay capture` uses in addition to those in capture.sql: snapshots, which send the existing rows of a
-- captured table, and example payloads. docs/operate/captures.md describes both for users.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- The caller is the captured table's owner, who has only the role outbox_producer. Functions that access the outbox's
-- tables are therefore SECURITY DEFINER, and those functions never read the application's rows.

-- The progress of each snapshot. Each step (batch) updates its row in the same transaction that inserts its jobs, so an
-- interrupted snapshot resumes without repeating or skipping rows.
CREATE TABLE outbox.snapshot (
    topic       text        NOT NULL,               -- the capture's topic
    destination text        NOT NULL,               -- '' for all subscribers
    progress    jsonb       NOT NULL DEFAULT '{}',  -- see outbox.snapshot_step; empty at the start and when finished
    sent        bigint      NOT NULL DEFAULT 0,     -- number of rows sent
    started_at  timestamptz NOT NULL DEFAULT now(),
    stepped_at  timestamptz NOT NULL DEFAULT now(),
    finished_at timestamptz,
    CONSTRAINT snapshot_pkey PRIMARY KEY (topic, destination)
);

COMMENT ON TABLE outbox.snapshot IS 'How far the last snapshot of each captured table has come, for each destination.';

-- Returns the topic of a captured table. Raises an error if the table is not captured, if the session's role does not
-- own it, or if another table has the same topic. The last check stops a producer from forging a definition in order to
-- read another table's snapshot progress, which contains primary keys.
CREATE FUNCTION outbox.snapshot_topic(tbl regclass) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    topic text := outbox.capture_definition(tbl) ->> 'topic';
    other regclass;
BEGIN
    IF topic IS NULL THEN
        RAISE EXCEPTION '% is not captured', tbl
            USING ERRCODE = 'undefined_object', HINT = '`relay capture` lists the captured tables.';
    ELSIF NOT pg_has_role(coalesce(nullif(current_setting('role'), 'none'), session_user),
                          (SELECT c.relowner FROM pg_class c WHERE c.oid = tbl), 'USAGE') THEN
        RAISE EXCEPTION 'must be owner of table %', tbl USING ERRCODE = 'insufficient_privilege';
    END IF;
    -- A producer can write a definition itself. The topic would then open another table's snapshot, with its keys.
    other := (SELECT min(t.tgrelid)
                FROM pg_trigger t
               WHERE t.tgname = 'outbox_capture' AND t.tgrelid <> tbl
                 AND outbox.capture_definition(t.tgrelid) ->> 'topic' = topic);
    IF other IS NOT NULL THEN
        RAISE EXCEPTION '% has the topic "%" too', other, topic
            USING ERRCODE = 'duplicate_object', HINT = 'Capture one of the two tables again, with another topic.';
    END IF;
    RETURN topic;
END
$$;

-- Locks and returns a snapshot's progress row, if it exists. If `start` is true, first starts a new snapshot, unless
-- one is already in progress.
CREATE FUNCTION outbox.snapshot_lock(tbl regclass, destination text, start boolean) RETURNS SETOF outbox.snapshot
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    own_topic text := outbox.snapshot_topic(tbl);
    own_destination text := coalesce(destination, '');
BEGIN
    IF start THEN
        -- Also forgets the snapshots of captures that have been removed.
        DELETE FROM outbox.snapshot s
         WHERE (s.topic, s.destination) IN (
                SELECT o.topic, o.destination
                  FROM outbox.snapshot o
                 WHERE o.topic = own_topic AND o.destination = own_destination AND o.finished_at IS NOT NULL
                    OR o.topic NOT IN (SELECT c.topic FROM outbox.captures() c)
                   FOR UPDATE SKIP LOCKED);
        INSERT INTO outbox.snapshot (topic, destination) VALUES (own_topic, own_destination) ON CONFLICT DO NOTHING;
    END IF;
    RETURN QUERY
    SELECT * FROM outbox.snapshot s WHERE s.topic = own_topic AND s.destination = own_destination FOR UPDATE;
END
$$;

-- Saves a snapshot's progress after a step. An empty `progress` object marks the snapshot as finished, and a null
-- `progress` cancels it. Returns false if no snapshot was in progress.
CREATE FUNCTION outbox.snapshot_save(tbl regclass, destination text, progress jsonb, sent bigint) RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    own_topic text := outbox.snapshot_topic(tbl);
    own_destination text := coalesce(destination, '');
BEGIN
    IF progress IS NULL THEN
        DELETE FROM outbox.snapshot s
         WHERE s.topic = own_topic AND s.destination = own_destination AND s.finished_at IS NULL;
    ELSE
        UPDATE outbox.snapshot s
           SET progress = snapshot_save.progress, sent = snapshot_save.sent, stepped_at = now(),
               finished_at = CASE WHEN snapshot_save.progress = '{}' THEN now() END
         WHERE s.topic = own_topic AND s.destination = own_destination AND s.finished_at IS NULL;
    END IF;
    RETURN FOUND;
END
$$;

-- Returns the sorted names of the destinations that a snapshot would be sent to, with 'ep.*' for customer endpoints.
-- The array is empty if `destination` is not registered or is retired.
CREATE FUNCTION outbox.snapshot_recipients(tbl regclass, destination text) RETURNS text[]
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    created text := outbox.snapshot_topic(tbl) || '.created';
BEGIN
    IF destination IS NOT NULL THEN
        RETURN ARRAY(SELECT d.name FROM outbox.destination d WHERE d.name = destination AND d.retired_at IS NULL);
    END IF;
    RETURN outbox.subscribers(created)
           || ARRAY(SELECT 'ep.*' FROM outbox.topic t
                     WHERE t.name = created AND t.routed AND outbox.capture_definition(tbl) ->> 'tenant' IS NOT NULL);
END
$$;

-- Counts a table's rows, but stops at `cap`. The planner's estimate is not enough for a small table, which autovacuum
-- may never analyze. A snapshot usually omits inheriting tables, so the count omits them too.
--
-- locks   ACCESS SHARE on the table.
CREATE FUNCTION outbox.snapshot_count(tbl regclass, cap integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    -- The same settings as outbox.snapshot_step, so that both fail for the same reasons.
    SET row_security = off SET lock_timeout = '250ms' SET jit = off
AS $$
DECLARE
    total bigint;
BEGIN
    EXECUTE format('SELECT count(*) FROM (SELECT FROM %s %s LIMIT $1) t',
                   (SELECT 'ONLY' FROM pg_class c WHERE c.oid = tbl AND c.relkind = 'r'), tbl)
       INTO total USING cap;
    RETURN total;
END
$$;

-- Measures the backlog so that a snapshot can apply backpressure. Returns each of the snapshot's receivers, and its
-- number of waiting jobs, capped at `cap`. The count includes jobs of any topic that are due or waiting for a retry, but
-- only at the priority `level`, which the snapshot's jobs have.
--
-- All endpoints count as a single receiver, 'ep.*'. Their retries are excluded, as are paused and failing endpoints, so
-- that one customer cannot stall the snapshot for everyone.
--
-- locks   none.
-- index   job_due: two ranges for each destination, and one for each endpoint.
CREATE FUNCTION outbox.capture_backlog(topics text[], with_tenant boolean, destination text, level integer, cap integer)
    RETURNS TABLE (receiver text, waiting bigint)
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    names text[] := CASE
        WHEN destination IS NULL THEN ARRAY(SELECT DISTINCT unnest(outbox.subscribers(t.name)) FROM unnest(topics) AS t (name))
        ELSE ARRAY(SELECT d.name FROM outbox.destination d WHERE d.name = destination AND d.retired_at IS NULL)
    END;
    to_endpoints boolean := destination IS NULL AND with_tenant
                            AND EXISTS (SELECT FROM outbox.topic t WHERE t.name = ANY (topics) AND t.routed);
BEGIN
    RETURN QUERY
    SELECT n.name,
           (SELECT count(*)
              FROM ((SELECT FROM outbox.job j
                      WHERE j.status = 'pending' AND j.destination = n.name AND j.priority = level
                        AND (j.attempts > 0) = (SELECT false) AND j.run_at <= now()
                      ORDER BY j.run_at LIMIT cap)
                     UNION ALL
                    (SELECT FROM outbox.job j
                      WHERE j.status = 'pending' AND j.destination = n.name AND j.priority = level
                        AND (j.attempts > 0) = true
                      ORDER BY j.run_at LIMIT cap)
                     LIMIT cap) c)
      FROM unnest(names) AS n (name)
     UNION ALL
    SELECT 'ep.*',
           (SELECT count(*)
              FROM (SELECT
                      FROM outbox.endpoint e
                     CROSS JOIN LATERAL (
                           SELECT FROM outbox.job j
                            WHERE j.status = 'pending' AND j.destination = e.name AND j.priority = level
                              AND (j.attempts > 0) = (SELECT false) AND j.run_at <= now()
                            ORDER BY j.run_at LIMIT cap) d
                     WHERE e.state = 'active' AND e.fault IS NULL AND e.failing_since IS NULL
                     LIMIT cap) c)
     WHERE to_endpoints;
END
$$;

-- Returns the longest outbox.capture_backlog for the snapshot of a captured table, at this session's priority.
CREATE FUNCTION outbox.snapshot_backlog(tbl regclass, destination text, cap integer)
    RETURNS TABLE (receiver text, waiting bigint)
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT * FROM outbox.capture_backlog(ARRAY[outbox.snapshot_topic(tbl) || '.created'],
                                         outbox.capture_definition(tbl) ->> 'tenant' IS NOT NULL, destination,
                                         outbox.default_priority(), cap)
     ORDER BY 2 DESC, 1
     LIMIT 1;
END
$$;

-- Sends up to `most` rows of a snapshot that was started with outbox.snapshot_lock. Commit after each call, because the
-- sent rows stay locked until then. The locks ensure that the event for a newer change cannot precede a row's snapshot
-- event.
--
-- The function skips locked rows instead of waiting, so it cannot deadlock on them. It stops sending after 100 ms,
-- because rows can be large. The output parameters are:
--
--   sent        total rows sent by all steps, excluding `held`; null if the snapshot was canceled
--   sent_now    rows sent or held by this step
--   locked      rows that this step skipped because they were locked; a later step retries them
--   restarted   whether the snapshot started over, because the capture or the type of its key changed
--   held        total rows whose jobs went to capture-fault; 0 if an earlier call finished the snapshot
--
-- outbox.snapshot.progress has the fields below. A primary key is stored as an array of its columns' text values, and
-- the function's SET clauses keep their format stable.
--
--   of      the capture's definition, key types and trigger OID; the snapshot restarts if they change
--   last    the highest key when the snapshot started, or null once it has been reached; later rows produce normal
--           events
--   after   the highest key read so far
--   queue   up to 1,000 keys that have been read but not yet sent
--   held    the number of rows held so far
--
-- locks   ROW SHARE on the table, and FOR SHARE on the rows that are sent.
-- index   the table's primary key. If that is not a B-tree, as with WITHOUT OVERLAPS, a B-tree on the same columns.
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

-- Returns an example payload built from an arbitrary row of the table, without writing anything. For an empty table, it
-- uses a row of nulls, or returns null if a domain constraint rejects that row.
CREATE FUNCTION outbox.capture_any_example(tbl regclass) RETURNS json
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    payload json;
BEGIN
    EXECUTE format('SELECT outbox.capture_example(t.*) FROM %s t LIMIT 1', tbl) INTO payload;
    IF payload IS NULL THEN
        BEGIN
            EXECUTE format('SELECT outbox.capture_example(jsonb_populate_record(NULL::%s, $1))', tbl)
               INTO payload USING '{}'::jsonb;
        EXCEPTION WHEN not_null_violation OR check_violation THEN
            NULL;
        END;
    END IF;
    RETURN payload;
END
$$;
