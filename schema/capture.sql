-- Change data capture: triggers that turn a table's row changes into jobs. See docs/produce/triggers.md for usage.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- A captured table has five triggers, which contain the capture's definition; capture_record.sql keeps a copy. They
-- refer to columns by name, because a restore changes OIDs and column numbers.
--
--   outbox_capture_insert, _update, _delete
--       The WHEN clause inserts the job and returns false, so no trigger event is queued. PostgreSQL evaluates the
--       clause right after writing the row and its index entries, and before any AFTER trigger. Jobs are therefore in
--       the order of the writes, even if the application's triggers write the row again.
--   outbox_capture
--       Never fires. Its arguments store the topic and the JSON definition. Only a producer can create this trigger,
--       and partitions do not inherit it.
--   outbox_capture_truncate
--       Records a TRUNCATE; see truncation.sql. Partitions do not inherit statement triggers, so outbox.capture creates
--       one on each existing partition. A stored capture can lack this trigger until it is defined again.
--
-- A WHEN clause runs with the writer's privileges, so PUBLIC needs EXECUTE on the functions that it calls. To prevent
-- direct calls, those functions are in a separate schema, outbox_capture, on which PUBLIC has no USAGE. PostgreSQL
-- checks USAGE when it resolves a name, but not when it evaluates a stored clause. Members of pg_read_all_data have
-- USAGE on every schema, so outbox_capture.write also verifies that the session has written to a table captured with
-- the given topic.


-- The schema outbox_capture

-- Creates the schema outbox_capture, or updates its functions and grants. Migrations do not create this schema, because
-- the outbox's owner may lack CREATE on the database. A migration that changes this function must call it if the schema
-- exists. The function also records the captures that have no row in outbox.capture_record.
--
-- The body defines these functions in outbox_capture:
--
-- read        Converts a row change to events: none, one, or a delete and a create if the key or tenant changed. It
--             runs with the writer's privileges, because to_jsonb can call the application's casts. The writer cannot
--             resolve names in the relay's schemas, so the function cannot use helpers. Its SET clauses fix the text
--             format of values, and override two settings that any user can change: debug_print_plan would reveal
--             column values, and exit_on_error would end the session on a handled error. In its variables, `o` and `n`
--             are the old and new row, and `_lost` means that a selected column could not be converted to JSON. An
--             event with `fault` set cannot be delivered, for example because its key or tenant is unusable.
-- write       Inserts the jobs and returns false. It is SECURITY DEFINER, and receives only text and JSON, so it never
--             runs application code. Events with `fault` set go to the destination capture-fault, which no replica
--             serves, so that they stay visible. The nested setval calls restore the session's lastval(), which
--             inserting a job would otherwise change, without leaving the value readable by other sessions.
-- judge       Authorizes a call of `write` that fails the fast-path test. Returns 'send', 'skip' (after
--             outbox.skip_capture) or 'hold' (send the jobs to capture-fault). The result is 'hold' if the session has
--             not written to a table captured with this topic, which may be a forged call, or if another table has
--             replaced the captured table, whose deletes would then remove live rows at the receivers. A forged call by
--             a member of pg_read_all_data that is not a producer raises an error instead.
-- truncated   Records a TRUNCATE in outbox.truncation. Errors become warnings, so that the TRUNCATE never fails.
-- never       Placeholder function of the three row triggers. It is never called.
-- definition  Placeholder function of the trigger outbox_capture. EXECUTE on it controls who can define a capture.
CREATE FUNCTION outbox.prepare_capture() RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET client_min_messages = warning
AS $prepare$
DECLARE
    holder name;
BEGIN
    -- One definition at a time. The row is updated, so that a transaction whose snapshot misses a definition fails.
    INSERT INTO outbox.mutex (kind, name) VALUES ('capture', '') ON CONFLICT (kind, name) DO UPDATE SET name = '';

    holder := (SELECT pg_get_userbyid(n.nspowner) FROM pg_namespace n WHERE n.nspname = 'outbox_capture');
    IF holder <> current_user THEN
        RAISE EXCEPTION 'the schema outbox_capture belongs to %, and not to the owner of the outbox', quote_ident(holder)
            USING ERRCODE = 'insufficient_privilege',
                  HINT = format('If you trust all that is in it, give it and its objects to %I. Otherwise drop it.',
                                current_user);
    ELSIF holder IS NULL THEN
        IF NOT has_database_privilege(current_database(), 'CREATE') THEN
            RAISE EXCEPTION 'the first capture needs the schema outbox_capture, which the owner of the outbox may not create'
                USING ERRCODE = 'insufficient_privilege',
                      HINT = format('Let an administrator run: CREATE SCHEMA outbox_capture AUTHORIZATION %I',
                                    current_user);
        END IF;
        CREATE SCHEMA outbox_capture;
    END IF;

    IF NOT EXISTS (SELECT FROM pg_class c WHERE c.relnamespace = 'outbox_capture'::regnamespace AND c.relname = 'event') THEN
        -- A null payload stands for an empty body. `last_id` is the writer's lastval().
        CREATE TYPE outbox_capture.event AS (op text, id text, tenant text, fault boolean, payload json, last_id bigint);
        CREATE SEQUENCE outbox_capture.last_id MINVALUE -9223372036854775808 CYCLE;
        -- Any earlier captures were removed with DROP SCHEMA outbox_capture.
        UPDATE outbox.capture_record SET removed_at = statement_timestamp() WHERE removed_at IS NULL;
        UPDATE outbox.query_capture SET removed_at = statement_timestamp() WHERE removed_at IS NULL;
    END IF;

    -- A replaced table is recorded under the name that it was captured with. A logical replication subscriber gets these
    -- rows from its publisher, and a duplicate would stop the subscription.
    INSERT INTO outbox.capture_record (schema_name, table_name, table_oid, owner, topic, key, columns, changed, tenant,
                                       shape, as_text)
    SELECT CASE c.state WHEN 'replaced' THEN outbox.capture_definition(c.tbl) #>> '{source,0}' ELSE c.schema_name END,
           CASE c.state WHEN 'replaced' THEN outbox.capture_definition(c.tbl) #>> '{source,1}' ELSE c.table_name END,
           t.oid, pg_get_userbyid(t.relowner), c.topic, c.key, c.columns, c.changed, c.tenant, c.shape, c.as_text
      FROM outbox.capture_records() c
      JOIN pg_class t ON t.oid = c.tbl
     WHERE c.state IN ('active', 'disabled', 'replaced') AND c.key IS NOT NULL AND c.shape IS NOT NULL
       AND NOT EXISTS (SELECT FROM outbox.capture_record r WHERE r.topic = c.topic AND r.removed_at IS NULL)
       AND NOT EXISTS (SELECT FROM pg_subscription_rel s WHERE s.srrelid = 'outbox.job'::regclass)
        ON CONFLICT DO NOTHING;

    -- Returns the events of one change: none, one, or two if the key or the tenant has changed. `op` is created,
    -- updated, deleted or snapshot. Without a second row the caller passes the first one twice, because a NULL of the
    -- row type in a trigger would block ALTER COLUMN TYPE. `source` has the names of the schema and the table.
    --
    -- It runs as the writer, since to_jsonb calls the application's casts. The writer cannot look up a name in either
    -- of our schemas, so this is one function without helpers, and its variable `event` is a parameter. The settings
    -- fix how values are printed. Every user may set the last two: a printed plan has the row's values as constants, also
    -- those that the writer may not read, and exit_on_error ends the session at an error that would be handled.
    CREATE OR REPLACE FUNCTION outbox_capture.read(
        op text, old_row anyelement, new_row anyelement, source text[], key text[], columns text[], changed text[],
        tenant text, shape text, as_text text[], event outbox_capture.event DEFAULT NULL, OUT events outbox_capture.event[]
    )
        LANGUAGE plpgsql
        SET search_path = pg_catalog, pg_temp
        SET timezone = 'UTC' SET datestyle = 'ISO' SET intervalstyle = 'iso_8601' SET extra_float_digits = 1
        SET bytea_output = 'hex' SET lc_monetary = 'C' SET quote_all_identifiers = off
        SET debug_print_plan = off SET exit_on_error = off
    AS $read$
    DECLARE
        o jsonb;          -- the old and the new row
        n jsonb;
        o_lost boolean;   -- true if a chosen column of that row cannot become JSON
        n_lost boolean;
        o_id text;
        n_id text;
        o_tenant text;
        n_tenant text;
        o_key jsonb;
        n_key jsonb;
        partial boolean;  -- true if any column cannot
        wanted boolean;   -- true if a column of `changed` has changed, or may have
        moved boolean;
        fault boolean;
        name text;
        query text;
        state text;       -- the SQLSTATE and the message of the error by which a chosen column was lost
        message text;
        payload json;
        last_id bigint;
    BEGIN
        BEGIN
            -- to_jsonb can need 30 times the size of a value. So a large row gives it only the named columns, although
            -- that query has to be planned for each row.
            IF columns IS NOT NULL THEN
                IF greatest(pg_column_size(old_row), pg_column_size(new_row)) > 4096 + 128 * cardinality(columns) THEN
                    SELECT format('SELECT to_jsonb(c.*) FROM (SELECT %s FROM (SELECT $1 AS r OFFSET 0) s) c',
                                  string_agg(DISTINCT format('(s.r).%I', u.c), ', '))
                      INTO query
                      FROM unnest(array_remove(key || tenant || changed || columns, NULL)) AS u (c);
                    IF op = 'updated' THEN
                        EXECUTE query INTO o USING old_row;
                    END IF;
                    EXECUTE query INTO n USING new_row;
                END IF;
            END IF;
            IF n IS NULL THEN
                IF op = 'updated' THEN
                    o := to_jsonb(old_row);
                END IF;
                n := to_jsonb(new_row);
            END IF;
        EXCEPTION WHEN OTHERS OR assert_failure THEN
            -- Such as \u0000 in a json column, a value above 256 MB, a cast that fails, or a named column that is gone.
            -- Saves what it can.
            IF op = 'updated' AND record_image_eq(old_row, new_row) THEN
                RETURN;
            END IF;
            partial := true;
            FOR side IN CASE op WHEN 'updated' THEN 1 ELSE 2 END .. 2 LOOP
                o := n;
                o_lost := n_lost;
                n_lost := NULL;
                BEGIN
                    n := to_jsonb(CASE side WHEN 1 THEN old_row ELSE new_row END);
                EXCEPTION WHEN OTHERS OR assert_failure THEN
                    n := '{}';
                    n_lost := columns IS NULL;
                    IF n_lost THEN
                        GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT;
                    END IF;
                    FOREACH name IN ARRAY array_remove(key || tenant || changed || columns, NULL) LOOP
                        BEGIN
                            EXECUTE format('SELECT $2 || jsonb_build_object($3, ($1).%I)', name) INTO n
                                USING CASE side WHEN 1 THEN old_row ELSE new_row END, n, name;
                        EXCEPTION
                            WHEN undefined_column THEN NULL;
                            WHEN OTHERS OR assert_failure THEN
                                IF name = ANY (columns) THEN
                                    n_lost := true;
                                    GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT;
                                END IF;
                        END;
                    END LOOP;
                END;
            END LOOP;
        END;

        -- PL/pgSQL prepares each expression once in each transaction that reaches it. So a usual update of a table
        -- without options takes this shorter way to the same event. Whatever is unusual goes on below.
        IF shape = 'change' AND num_nonnulls(key[2], columns, changed, tenant, as_text, partial) = 0 THEN
            n_id := n ->> key[1];
            IF o ->> key[1] = n_id AND o <> n THEN
                BEGIN
                    SELECT to_json(jsonb_build_object(
                               'op', op, 'schema', source[1], 'table', source[2], 'row', n,
                               'key', jsonb_build_object(key[1], n -> key[1]), 'old', jsonb_object_agg(e.k, e.v)))
                      INTO payload
                      FROM jsonb_each(o) AS e (k, v)
                     WHERE e.v <> n -> e.k;
                    last_id := lastval();
                EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege
                               OR program_limit_exceeded OR internal_error THEN
                    NULL; -- The first two leave `last_id` null, and the others `payload`.
                END;
                IF octet_length(payload::text) <= 1048576 AND octet_length(n_id) <= 300 THEN
                    event := ROW(op, n_id, n_tenant, fault, payload, last_id);
                    events := ARRAY[event];
                    RETURN;
                END IF;
            END IF;
        END IF;

        -- From here on `n` is the row of the event, also of a deleted one, and `o` is null unless it was updated.
        IF key[2] IS NULL THEN
            o_id := o ->> key[1];
            n_id := n ->> key[1];
        ELSE
            o_key := '[]';
            n_key := '[]';
            FOREACH name IN ARRAY key LOOP
                o_key := o_key || jsonb_set('[0]', '{0}', nullif(o -> name, 'null'));
                n_key := n_key || jsonb_set('[0]', '{0}', nullif(n -> name, 'null'));
            END LOOP;
            o_id := o_key;
            n_id := n_key;
        END IF;
        IF tenant IS NOT NULL THEN
            -- A null is a row without a tenant. A column that is gone is as unusable as an empty text.
            o_tenant := CASE WHEN o ? tenant THEN o ->> tenant ELSE '' END;
            n_tenant := CASE WHEN n ? tenant THEN n ->> tenant ELSE '' END;
        END IF;
        moved := o IS NOT NULL AND (o_id, o_tenant) IS DISTINCT FROM (n_id, n_tenant);

        IF coalesce(changed, as_text, columns, key[2:2]) <> '{}' THEN
            IF o ?& changed AND n ?& changed AND NOT moved THEN
                FOREACH name IN ARRAY changed LOOP
                    wanted := o -> name <> n -> name;
                    EXIT WHEN wanted;
                END LOOP;
                IF NOT wanted THEN
                    RETURN;
                END IF;
            ELSIF changed IS NOT NULL OR NOT n ?& columns THEN
                -- If a column that decides is gone or cannot become JSON, every change counts, so that none is lost.
                wanted := partial OR o <> n;
            END IF;
            -- Aggregates build the objects, since a loop would copy all earlier columns at each further one.
            IF as_text IS NOT NULL THEN
                BEGIN
                    -- The pattern matches each string and each number, and both come out in quotes.
                    SELECT o || coalesce(jsonb_object_agg(u.c, q.pair -> 0) FILTER (WHERE o ? u.c), '{}'),
                           n || coalesce(jsonb_object_agg(u.c, q.pair -> 1) FILTER (WHERE n ? u.c), '{}')
                      INTO o, n
                      FROM unnest(as_text) AS u (c)
                     CROSS JOIN LATERAL (
                           SELECT regexp_replace(jsonb_build_array(o -> u.c, n -> u.c)::text,
                                                 $re$"((?:[^"\\]|\\.)*)"|(-?[0-9][0-9.]*)$re$, $re$"\1\2"$re$, 'g')::jsonb
                           OFFSET 0) q (pair);
                EXCEPTION WHEN program_limit_exceeded OR internal_error THEN
                    o_lost := true;
                    n_lost := true;
                END;
            END IF;
            o_key := '{}';
            n_key := '{}';
            FOREACH name IN ARRAY key LOOP
                o_key := o_key || jsonb_build_object(name, o -> name);
                n_key := n_key || jsonb_build_object(name, n -> name);
            END LOOP;
            IF columns IS NOT NULL THEN
                SELECT CASE WHEN o IS NOT NULL THEN coalesce(jsonb_object_agg(u.c, o -> u.c) FILTER (WHERE o ? u.c), '{}') END,
                       coalesce(jsonb_object_agg(u.c, n -> u.c) FILTER (WHERE n ? u.c), '{}')
                  INTO o, n
                  FROM unnest(columns) AS u (c);
            END IF;
        ELSE
            n_key := jsonb_build_object(key[1], n -> key[1]);
        END IF;

        IF moved THEN
            -- Two rounds of the loop: the old row is deleted, and the new one is created.
            op := 'deleted';
            SELECT o, n, o_lost, n_lost, o_id, n_id, o_tenant, n_tenant,
                   coalesce(o_key, jsonb_build_object(key[1], o -> key[1])), n_key
              INTO n, o, n_lost, o_lost, n_id, o_id, n_tenant, o_tenant, n_key, o_key;
        ELSIF o = n AND (wanted OR o_lost OR n_lost) IS NOT TRUE THEN
            RETURN;
        END IF;

        BEGIN
            last_id := lastval();
        EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege THEN
            NULL; -- The application could not have called it either.
        END;

        LOOP
            BEGIN
                IF shape = 'change' THEN
                    IF op = 'updated' THEN
                        SELECT to_json(jsonb_build_object(
                                   'op', op, 'schema', source[1], 'table', source[2], 'key', n_key, 'row', n, 'old',
                                   CASE WHEN o_lost IS NOT TRUE THEN coalesce(jsonb_object_agg(e.key, e.value), '{}') END))
                          INTO payload
                          FROM jsonb_each(o) e
                         WHERE e.value <> n -> e.key;
                    ELSE
                        payload := to_json(jsonb_build_object('op', op, 'schema', source[1], 'table', source[2],
                                                              'key', n_key, 'row', n));
                    END IF;
                ELSIF shape = 'row' THEN
                    payload := CASE WHEN op <> 'deleted' THEN to_json(n) END;
                    n_lost := n_lost AND op <> 'deleted';
                ELSIF shape = 'key' THEN
                    payload := to_json(n_key);
                    n_lost := false;
                ELSE
                    payload := to_json(jsonb_build_object(
                        'type', CASE op WHEN 'updated' THEN 'UPDATE' WHEN 'deleted' THEN 'DELETE' ELSE 'INSERT' END,
                        'schema', source[1], 'table', source[2], 'record', CASE WHEN op <> 'deleted' THEN n END,
                        'old_record', CASE op WHEN 'updated' THEN o WHEN 'deleted' THEN n END));
                    n_lost := n_lost OR op = 'updated' AND o_lost;
                END IF;
            EXCEPTION WHEN program_limit_exceeded OR internal_error THEN
                n_lost := true; -- The text would be longer than PostgreSQL's limit.
            END;

            IF n_lost OR octet_length(payload::text) > 1048576 OR (octet_length(n_id) <= 300) IS NOT TRUE
               OR octet_length(n_tenant) NOT BETWEEN 1 AND 255 THEN
                fault := n_id IS NULL;
                IF n_lost OR octet_length(payload::text) > 1048576 THEN
                    -- In the shape `row`, a receiver would store the mark in place of its document.
                    fault := fault OR shape = 'row';
                    n_key := CASE WHEN octet_length(n_key::text) < 500000 THEN n_key END;
                    -- The messages of other errors can quote a value. capture_omitted.sql finds this key at the end.
                    payload := to_json(jsonb_build_object(
                        'schema', source[1], 'table', source[2], 'omitted', true, 'omitted_because', CASE
                            WHEN (n_lost AND state !~ '^54') IS NOT TRUE THEN 'the payload would exceed 1 MiB'
                            WHEN state ~ '^(42|3F|22P05)' THEN 'a value cannot become JSON: ' || left(message, 200)
                            ELSE 'a value cannot become JSON: SQLSTATE ' || state
                        END) ||
                        CASE shape
                            WHEN 'supabase' THEN jsonb_build_object(
                                'type', CASE op WHEN 'updated' THEN 'UPDATE' WHEN 'deleted' THEN 'DELETE' ELSE 'INSERT' END,
                                'record', CASE WHEN op <> 'deleted' THEN n_key END,
                                'old_record', CASE WHEN op IN ('updated', 'deleted') THEN n_key END)
                            ELSE jsonb_build_object('op', op, 'key', n_key)
                        END);
                END IF;
                IF octet_length(n_id) > 300 THEN
                    n_id := 'sha256-' || encode(sha256(convert_to(n_id, 'UTF8')), 'hex');
                END IF;
                IF octet_length(n_tenant) NOT BETWEEN 1 AND 255 THEN
                    fault := true;
                    n_tenant := NULL;
                END IF;
            END IF;
            -- A ROW that is assigned to an element of the array would be printed and parsed again.
            event := ROW(op, n_id, n_tenant, fault, payload, last_id);
            events := events || event;
            EXIT WHEN NOT moved;
            SELECT 'created', o, o_lost, o_id, o_tenant, o_key, false, false
              INTO op, n, n_lost, n_id, n_tenant, n_key, moved, fault;
        END LOOP;
    END
    $read$;

    -- Inserts the jobs, and returns false. `written` is the table or partition that has the row.
    -- It runs as the owner of the outbox and gets only text and JSON, so no code of the application runs in it.
    CREATE OR REPLACE FUNCTION outbox_capture.write(written oid, topic text, events outbox_capture.event[]) RETURNS boolean
        LANGUAGE plpgsql
        SECURITY DEFINER
        SET search_path = pg_catalog, pg_temp
        SET debug_print_plan = off
    AS $write$
    DECLARE
        e outbox_capture.event;
        root oid := coalesce(pg_partition_root(written), written);
        marker oid;
        arguments bytea;
        held boolean;
    BEGIN
        IF events IS NULL THEN
            RETURN false;
        END IF;
        -- A usual change takes this one test instead of outbox_capture.judge. It may be stricter, but never more lenient.
        -- Most of it is outside the query, which prepares its expressions for each row, and not once in a transaction.
        SELECT t.tgfoid, t.tgargs INTO marker, arguments
          FROM pg_trigger t WHERE t.tgrelid = root AND t.tgname = 'outbox_capture';
        IF (marker = 'outbox_capture.definition'::regproc
            AND position(convert_to(topic, 'UTF8') || decode('00', 'hex') IN arguments) = 1
            AND (pg_stat_get_xact_tuples_updated(written) > 0 OR pg_stat_get_xact_tuples_inserted(written) > 0
                 OR pg_stat_get_xact_tuples_deleted(written) > 0)
            AND position(convert_to('"source": ' || to_jsonb(parse_ident(root::regclass::text))::text, 'UTF8') IN arguments) > 0
            AND to_regclass('outbox.job') IS NOT NULL
            AND NOT starts_with(topic, 'relay') AND (current_setting('outbox.skip_capture', true) <> '') IS NOT TRUE
           ) IS NOT TRUE THEN
            CASE outbox_capture.judge(written, topic)
                WHEN 'skip' THEN RETURN false;
                WHEN 'hold' THEN held := true;
                WHEN 'send' THEN NULL;
            END CASE;
        END IF;

        FOREACH e IN ARRAY events LOOP
            -- Nobody serves capture-fault, so its jobs stay visible.
            INSERT INTO outbox.job (topic, entity_key, tenant, destination, payload, body, content_type)
            VALUES (topic || CASE e.op WHEN 'updated' THEN '.updated' WHEN 'deleted' THEN '.deleted' ELSE '.created' END,
                    topic || ':' || e.id, CASE WHEN held IS NULL THEN e.tenant END,
                    CASE WHEN e.fault OR held THEN 'capture-fault' END, e.payload,
                    CASE WHEN e.payload IS NULL THEN ''::bytea END,
                    CASE WHEN e.payload IS NULL THEN 'application/json' END);
        END LOOP;
        -- lastval() would now return the job's id. It returns the session's value of the sequence that was drawn last,
        -- if the caller may read that sequence. So everybody may, and the last call wipes the stored value. With
        -- `false` it leaves the session's value alone.
        IF e.last_id IS NOT NULL THEN
            e.last_id := setval('outbox_capture.last_id',
                                0 * setval('outbox_capture.last_id', e.last_id + 0 * nextval('outbox_capture.last_id')),
                                false);
        END IF;
        RETURN false;
    END
    $write$;

    -- Decides on a call of outbox_capture.write: send, skip, or hold, which makes its jobs faults.
    --
    -- Whoever can look that function up can call it with any arguments, or put the call into a view or an index that
    -- another session evaluates. So a call counts only if this session has written the table, and a producer has given
    -- the table this topic. Privileges would not tell: a cascade, a view or a function may write for the session. Other
    -- calls are held and not refused, since the cause may also be a table that has lost its trigger outbox_capture.
    --
    -- A table whose name another one has taken is held too: its deletes would remove live rows at the receivers.
    CREATE OR REPLACE FUNCTION outbox_capture.judge(written oid, topic text) RETURNS text
        LANGUAGE plpgsql
        SET search_path = pg_catalog, pg_temp
    AS $judge$
    DECLARE
        -- Only pg_inherits has the parent of a partition that is being detached concurrently, and that of an inheriting
        -- table to which an extension has copied the triggers.
        parent oid := (SELECT min(i.inhparent) FROM pg_inherits i WHERE i.inhrelid = written);
        tables oid[] := ARRAY[written, parent]
                        || ARRAY(SELECT pg_partition_ancestors(written)::oid UNION ALL SELECT pg_partition_ancestors(parent));
        captured oid := (SELECT min(t.tgrelid)
                           FROM pg_trigger t
                          WHERE t.tgrelid = ANY (tables) AND t.tgfoid = 'outbox_capture.definition'::regproc
                            AND position(convert_to(topic, 'UTF8') || decode('00', 'hex') IN t.tgargs) = 1);
        suspect boolean := pg_has_role(session_user, 'pg_read_all_data', 'MEMBER')
                           AND (pg_has_role(session_user, to_regrole('outbox_producer'), 'MEMBER')
                                OR pg_has_role(session_user, current_user, 'MEMBER')) IS NOT TRUE;
        wrote boolean := pg_stat_get_xact_tuples_inserted(written) + pg_stat_get_xact_tuples_updated(written)
                         + pg_stat_get_xact_tuples_deleted(written) > 0;
    BEGIN
        -- The owner of the outbox may insert the relay's events, and a producer who writes its own trigger may not.
        IF starts_with(topic || '.', 'relay.') THEN
            RAISE EXCEPTION 'a capture cannot write the relay''s events' USING ERRCODE = 'insufficient_privilege';
        END IF;

        -- Many clients show no hint, so the message has the statement.
        IF to_regclass('outbox.job') IS NULL THEN
            RAISE EXCEPTION '% is captured with the topic "%", but outbox.job does not exist: restore the schema outbox, '
                            'or remove all captures with DROP SCHEMA outbox_capture CASCADE',
                            coalesce(captured, written)::regclass, topic
                USING ERRCODE = 'undefined_table';
        ELSIF outbox.is_capture_skipped(captured) THEN
            RETURN 'skip';
        END IF;
        IF NOT current_setting('track_counts')::boolean THEN
            wrote := NOT suspect OR EXISTS (SELECT
                                              FROM unnest(tables) AS t (id)
                                             WHERE has_table_privilege(session_user, t.id, 'INSERT, UPDATE, DELETE'));
        END IF;
        IF wrote AND captured IS NOT NULL THEN
            -- The rows of a partition are rows of its parent too.
            RETURN CASE WHEN outbox.capture_successor(captured) <> ALL (array_remove(tables, NULL)) THEN 'hold' ELSE 'send' END;
        ELSIF wrote AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
            -- Triggers fire even if they are newer than the transaction's snapshot, in which the query cannot see them.
            -- This statement fails exactly if the snapshot misses a definition.
            BEGIN
                INSERT INTO outbox.mutex (kind, name) VALUES ('capture', '') ON CONFLICT DO NOTHING;
            EXCEPTION WHEN serialization_failure THEN
                IF suspect THEN
                    RAISE;
                END IF;
                RETURN 'send';
            END;
        END IF;
        IF suspect THEN
            RAISE EXCEPTION 'permission denied for function outbox_capture.write'
                USING ERRCODE = 'insufficient_privilege',
                      DETAIL = 'This member of pg_read_all_data has not written a table that has this topic.',
                      HINT = 'Grant outbox_producer to it, if it may insert jobs.';
        END IF;
        RETURN 'hold';
    END
    $judge$;

    -- Records a TRUNCATE of a captured table or one of its partitions. The trigger's argument is the topic.
    --
    -- It must never fail the TRUNCATE, so errors become warnings, and lock_timeout is below deadlock_timeout.
    CREATE OR REPLACE FUNCTION outbox_capture.truncated() RETURNS trigger
        LANGUAGE plpgsql
        SECURITY DEFINER
        SET search_path = pg_catalog, pg_temp
        SET lock_timeout = '250ms' SET exit_on_error = off
    AS $truncated$
    DECLARE
        tables oid[];
        captured oid;
        own_topic text;
    BEGIN
        -- The argument can be outdated: a partition keeps this trigger when it is detached or moved to another table.
        tables := TG_RELID || ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid);
        captured := (SELECT min(t.id) FROM unnest(tables) AS t (id) WHERE outbox.capture_definition(t.id) IS NOT NULL);
        own_topic := outbox.capture_definition(captured) ->> 'topic';
        -- However, if the transaction's snapshot is too old to see this trigger, it misses the definition too.
        IF NOT EXISTS (SELECT
                         FROM pg_trigger t
                        WHERE t.tgrelid = TG_RELID AND t.tgname = TG_NAME
                          AND t.tgargs = convert_to(TG_ARGV[0], 'UTF8') || decode('00', 'hex')) THEN
            own_topic := TG_ARGV[0];
        END IF;
        -- The test for a replaced table is the same as in outbox_capture.judge.
        IF own_topic IS NULL OR outbox.capture_successor(captured) <> ALL (tables)
           OR outbox.is_capture_skipped(captured) THEN
            RETURN NULL;
        END IF;

        -- The partitions that one statement truncates share a row.
        INSERT INTO outbox.truncation (topic, truncated_at) VALUES (own_topic, statement_timestamp())
            ON CONFLICT DO NOTHING;
        -- At stricter isolation levels, reading older rows could cause a serialization failure, even at COMMIT.
        IF FOUND AND current_setting('transaction_isolation') = 'read committed' THEN
            DELETE FROM outbox.truncation t
             WHERE t.topic = own_topic
               AND t.truncated_at = ANY (ARRAY(SELECT o.truncated_at
                                                 FROM outbox.truncation o
                                                WHERE o.topic = own_topic AND o.truncated_at < statement_timestamp()
                                                LIMIT 100
                                                  FOR UPDATE SKIP LOCKED));
        END IF;
        RETURN NULL;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
        RAISE WARNING 'outbox: could not record the TRUNCATE of %: %', TG_RELID::regclass, SQLERRM
            USING HINT = 'If a receiver keeps a copy of this table, empty the copy and send a snapshot.';
        RETURN NULL;
    END
    $truncated$;

    -- Neither is ever called. Whoever creates a partition needs EXECUTE on the first.
    CREATE OR REPLACE FUNCTION outbox_capture.never() RETURNS trigger
        LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS 'BEGIN RETURN NULL; END';
    CREATE OR REPLACE FUNCTION outbox_capture.definition() RETURNS trigger
        LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS 'BEGIN RETURN NULL; END';

    -- ALTER DEFAULT PRIVILEGES may have opened the schema to others.
    PERFORM outbox.close_schema('outbox_capture');
    GRANT SELECT ON SEQUENCE outbox_capture.last_id TO PUBLIC;
    GRANT EXECUTE ON FUNCTION outbox_capture.read, outbox_capture.write, outbox_capture.never TO PUBLIC;
    REVOKE EXECUTE ON FUNCTION outbox_capture.judge, outbox_capture.definition, outbox_capture.truncated FROM PUBLIC;
    -- In an installation with one login, a role of that name is a stranger's; see roles.sql. These two are in quotes,
    -- so that `relay migrate` does not take them for grants of the migration, and leave them out.
    IF to_regclass('outbox.one_login') IS NULL THEN
        EXECUTE 'GRANT USAGE ON SCHEMA outbox_capture TO outbox_producer';
        EXECUTE 'GRANT EXECUTE ON FUNCTION outbox_capture.definition, outbox_capture.truncated TO outbox_producer';
    END IF;
END
$prepare$;

COMMENT ON FUNCTION outbox.prepare_capture IS 'Creates or renews the schema outbox_capture; outbox.capture calls it.';

-- Revokes the privileges on a schema from everybody but its owner.
CREATE FUNCTION outbox.close_schema(name text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    strangers CONSTANT text := (
        SELECT string_agg(CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, ', ')
          FROM pg_namespace n, aclexplode(n.nspacl) a
         WHERE n.nspname = name AND a.grantee <> n.nspowner);
BEGIN
    IF strangers IS NOT NULL THEN
        EXECUTE format('REVOKE ALL ON SCHEMA %I FROM %s CASCADE', name, strangers);
    END IF;
END
$$;


-- Reading capture definitions

-- Returns a table's capture definition, or null if the table is not captured. The keys are the options passed to
-- outbox_capture.read, plus `topic` and `partition` (whether the table was a partition when it was captured).
--
-- A stored definition can lack `partition`.
CREATE FUNCTION outbox.capture_definition(tbl regclass) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- A zero byte ends each of the two arguments.
    RETURN (SELECT convert_from(btrim(substr(t.tgargs, position(decode('00', 'hex') IN t.tgargs)), decode('00', 'hex')),
                                getdatabaseencoding())::jsonb
              FROM pg_trigger t
              JOIN pg_proc p ON p.oid = t.tgfoid
             WHERE t.tgrelid = tbl AND t.tgname = 'outbox_capture' AND t.tgnargs = 2
               AND p.proname = 'definition' AND p.pronamespace = to_regnamespace('outbox_capture'));
END
$$;

-- Returns a table's primary key columns in order, or null if the primary key is missing or deferrable. A deferrable key
-- lets two rows temporarily have the same value, so their events would be mixed under one entity key.
CREATE FUNCTION outbox.capture_key(tbl regclass) RETURNS text[]
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT array_agg(a.attname::text ORDER BY u.place)
              FROM pg_constraint k
             CROSS JOIN unnest(k.conkey) WITH ORDINALITY u (number, place)
              JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = u.number
             WHERE k.conrelid = tbl AND k.contype = 'p' AND NOT k.condeferrable);
END
$$;

-- Returns the table that has replaced the captured table `tbl`, or null. Triggers stay with their table, so a tool that
-- swaps two tables leaves the capture on the retired table. Another table counts as the replacement in two cases:
--
--   * It has the name that `tbl` had when it was captured. This does not apply if `tbl` is now named after its topic,
--     because `tbl` is then the new table of the swap.
--   * It is a partitioned table to which `tbl` has since been attached under a different name.
CREATE FUNCTION outbox.capture_successor(tbl regclass) RETURNS regclass
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    definition jsonb := outbox.capture_definition(tbl);
BEGIN
    RETURN coalesce(
        (SELECT c.oid::regclass
           FROM pg_class c
           JOIN pg_namespace n ON n.oid = c.relnamespace
          WHERE n.nspname = (definition -> 'source' ->> 0)::name AND c.relname = (definition -> 'source' ->> 1)::name
            AND c.relkind IN ('r', 'p', 'f') AND c.oid <> tbl
            AND parse_ident(tbl::text) <> ARRAY[n.nspname::text, definition ->> 'topic']),
        CASE WHEN definition -> 'partition' = 'false' AND definition -> 'source' <> to_jsonb(parse_ident(tbl::text))
             THEN nullif(pg_partition_root(tbl), tbl) END);
END
$$;

-- Returns a warning if a capture with a `columns` list may be reading large (TOASTed) values that it does not send, and
-- otherwise null. The triggers pass the whole row, so PostgreSQL reads every column. Naming individual columns in the
-- WHEN clause would avoid that, but would block migrations that alter those columns.
--
-- The threshold is a TOAST size of 1,000 times the table size, or about 100 kB per row. The function waits only for an
-- exclusive lock, as during a table rewrite, and returns null if that wait times out.
CREATE FUNCTION outbox.capture_size_warning(tbl regclass) RETURNS text
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '250ms'
    SET jit = off
AS $$
DECLARE
    columns jsonb := nullif(outbox.capture_definition(tbl) -> 'columns', 'null');
BEGIN
    IF NOT EXISTS (SELECT
                     FROM pg_attribute a
                    WHERE a.attrelid = tbl AND a.attstorage <> 'p' AND NOT a.attisdropped AND NOT columns ? a.attname) THEN
        RETURN NULL;
    END IF;
    RETURN (WITH RECURSIVE family (id) AS (
                SELECT tbl::oid UNION ALL SELECT i.inhrelid FROM family f JOIN pg_inherits i ON i.inhparent = f.id)
            SELECT format('%s has %s of large values, which each write reads also if the capture does not send them: '
                          'keep columns that are large and not sent in another table', tbl, pg_size_pretty(s.large))
              FROM (SELECT sum(pg_relation_size(c.reltoastrelid)) AS large, sum(pg_relation_size(c.oid)) AS own
                      FROM family f
                      JOIN pg_class c ON c.oid = f.id
                     WHERE c.reltoastrelid <> 0) s
             WHERE s.large > 1000 * s.own);
EXCEPTION WHEN lock_not_available THEN
    RETURN NULL;
END
$$;

-- Returns the destinations that subscribe to a capture's events, with 'ep.*' representing customer endpoints. The
-- function is SECURITY DEFINER, because a captured table's owner cannot read outbox.destination.
CREATE FUNCTION outbox.capture_subscribers(topic text, with_tenant boolean) RETURNS text[]
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    topics text[] := ARRAY[topic || '.created', topic || '.updated', topic || '.deleted'];
BEGIN
    RETURN ARRAY(SELECT unnest(outbox.subscribers(t.name)) FROM unnest(topics) AS t (name)
                  UNION
                 SELECT 'ep.*' FROM outbox.topic t WHERE with_tenant AND t.name = ANY (topics) AND t.routed
                  ORDER BY 1);
END
$$;

-- Returns one row per captured table, ordered by topic. It reads only the system catalog, and locks no captured table.
--
--   key             the primary key columns at the time when the capture was defined
--   enabled         whether all three row triggers exist and fire in a normal session, on the table and every
--                   partition. Their function is checked too, because the TRIGGER privilege is enough to replace a
--                   trigger
--   missing         the columns in the definition that no longer exist in the table
--   key_is_primary  whether `key` is still the table's primary key
CREATE FUNCTION outbox.captures()
    RETURNS TABLE (tbl regclass, topic text, key text[], columns text[], changed text[], tenant text, shape text,
                   as_text text[], enabled boolean, missing text[], key_is_primary boolean)
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET jit = off
AS $$
BEGIN
    RETURN QUERY
    SELECT m.tgrelid::regclass, d.topic, d.key, d.columns, d.changed, d.tenant, d.shape, d.as_text,
           (WITH RECURSIVE family AS (
                SELECT t.oid, t.tgparentid, t.tgenabled
                  FROM pg_trigger t
                  JOIN pg_proc p ON p.oid = t.tgfoid
                 WHERE t.tgrelid = m.tgrelid AND p.proname = 'never' AND p.pronamespace = to_regnamespace('outbox_capture')
                   AND t.tgname IN ('outbox_capture_insert', 'outbox_capture_update', 'outbox_capture_delete')
                 UNION ALL
                -- No index covers tgparentid, so look for inherited triggers only if the table has partitions.
                SELECT t.oid, t.tgparentid, t.tgenabled FROM family f JOIN pg_trigger t ON t.tgparentid = f.oid
                 WHERE (SELECT c.relkind = 'p' FROM pg_class c WHERE c.oid = m.tgrelid))
            SELECT count(*) FILTER (WHERE f.tgparentid = 0) = 3 AND bool_and(f.tgenabled IN ('O', 'A')) FROM family f),
           ARRAY(SELECT DISTINCT u.name
                   FROM unnest(d.key || d.tenant || d.columns || d.changed || d.as_text) AS u (name)
                  WHERE u.name IS NOT NULL
                    AND NOT EXISTS (SELECT
                                      FROM pg_attribute a
                                     WHERE a.attrelid = m.tgrelid AND a.attname = u.name AND NOT a.attisdropped)
                  ORDER BY 1),
           d.key IS NOT DISTINCT FROM outbox.capture_key(m.tgrelid)
      FROM pg_trigger m
     CROSS JOIN jsonb_to_record(outbox.capture_definition(m.tgrelid))
           AS d (topic text, key text[], columns text[], changed text[], tenant text, shape text, as_text text[])
     WHERE m.tgname = 'outbox_capture' AND d.topic IS NOT NULL
     ORDER BY d.topic COLLATE "C";
END
$$;

COMMENT ON FUNCTION outbox.captures IS 'The captured tables, with their definitions and faults.';


-- Starting and stopping a capture
--
-- These functions run with the caller's privileges, and the caller must own the table.

-- Raises an error unless the caller's row-level security policies on outbox.job allow every job of a capture. A write to
-- the captured table must never fail, so this is the only check. Future rows are unknown, so a policy must not depend
-- on the values that come from a row.
CREATE FUNCTION outbox.check_capture_policies(topic text, with_tenant boolean) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    hint CONSTANT text := 'Define the capture as a user that may insert all of its jobs.';
    policy name;
    job outbox.timer;
BEGIN
    IF NOT row_security_active('outbox.job') THEN
        RETURN;
    END IF;
    WITH applicable AS (
        SELECT p.oid, p.polname, p.polpermissive, pg_get_expr(coalesce(p.polwithcheck, p.polqual), p.polrelid) AS test
          FROM pg_policy p
         WHERE p.polrelid = 'outbox.job'::regclass AND p.polcmd IN ('*', 'a')
           AND EXISTS (SELECT FROM unnest(p.polroles) AS r (id) WHERE r.id = 0 OR pg_has_role(r.id, 'USAGE'))
    )
    SELECT min(p.polname::text) INTO policy
      FROM applicable p
      JOIN pg_depend d ON d.classid = 'pg_policy'::regclass AND d.objid = p.oid AND d.refclassid = 'pg_class'::regclass
      JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
     WHERE a.attrelid = 'outbox.job'::regclass AND p.test <> 'true'
       AND (a.attname IN ('entity_key', 'payload', 'body', 'content_type') OR a.attname = 'tenant' AND with_tenant)
       AND NOT (p.polpermissive AND EXISTS (SELECT FROM applicable o WHERE o.polpermissive AND o.test = 'true'));
    IF policy IS NOT NULL THEN
        RAISE EXCEPTION 'the row-level security policy % on outbox.job depends on values that a capture takes from each row',
                        quote_ident(policy)
            USING ERRCODE = 'insufficient_privilege', HINT = hint;
    END IF;

    job.entity_key := topic || ':' || gen_random_uuid();
    job.tenant := CASE WHEN with_tenant THEN gen_random_uuid() END;
    job.payload := '{}';
    FOR op IN 1 .. 3 LOOP
        job.topic := topic || (ARRAY['.created', '.updated', '.deleted'])[op];
        BEGIN
            PERFORM outbox.check_policies(job);
        EXCEPTION WHEN insufficient_privilege THEN
            RAISE EXCEPTION 'this capture would send the topic "%": %', job.topic, SQLERRM
                USING ERRCODE = 'insufficient_privilege', HINT = hint;
        END;
    END LOOP;
END
$$;

-- Validates the options, and creates or replaces the five triggers described at the top of this file. Triggers that
-- were set to ENABLE ALWAYS keep that mode.
CREATE FUNCTION outbox.capture(
    tbl regclass, topic text DEFAULT NULL, columns text[] DEFAULT NULL, changed text[] DEFAULT NULL,
    tenant text DEFAULT NULL, shape text DEFAULT 'change', as_text text[] DEFAULT NULL
) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    relation record;
    list record;
    event record;
    member record;
    source text[];
    key text[];
    unknown text;
    other regclass;
    earlier jsonb;
    definition jsonb;
    omitted text;
    is_new boolean;
    subscribers text[];
    always text[];
    statement text;
    warning text;
BEGIN
    SELECT c.relname, c.relkind, c.relpersistence, c.relispartition, n.nspname INTO relation
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = tbl;
    IF NOT FOUND OR relation.relkind NOT IN ('r', 'p') OR relation.relpersistence = 't'
       OR relation.nspname IN ('outbox', 'pg_catalog') THEN
        RAISE EXCEPTION '% cannot be captured', coalesce(tbl::text, 'NULL')
            USING ERRCODE = 'wrong_object_type', HINT = 'Name a table of the application that is not temporary.';
    ELSIF NOT outbox.owns_table(tbl) THEN
        RAISE EXCEPTION 'must be owner of table %', tbl USING ERRCODE = 'insufficient_privilege';
    END IF;
    -- CREATE TRIGGER takes this lock anyway. From here on the columns stay as they are.
    EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', tbl);

    source := ARRAY[relation.nspname, relation.relname];
    topic := coalesce(topic, relation.relname);
    shape := coalesce(shape, 'change');
    key := outbox.capture_key(tbl);
    IF key IS NULL THEN
        RAISE EXCEPTION '% needs a primary key that is not deferrable', tbl
            USING ERRCODE = 'invalid_table_definition', DETAIL = 'The events of a row are ordered by that key.';
    -- With 200 bytes, a colon and the 300 bytes of outbox_capture.read, an entity key is within its limit.
    ELSIF topic COLLATE "C" !~ '^[A-Za-z0-9_][A-Za-z0-9_./-]{0,199}$' OR starts_with(topic || '.', 'relay.') THEN
        RAISE EXCEPTION '% cannot be the topic of a capture', to_json(topic)
            USING ERRCODE = 'invalid_parameter_value',
                  HINT = 'Pass a topic of up to 200 ASCII letters, digits and _ . / - whose first word is not "relay".';
    ELSIF shape NOT IN ('change', 'row', 'key', 'supabase') THEN
        RAISE EXCEPTION 'there is no shape %', to_json(shape)
            USING ERRCODE = 'invalid_parameter_value', HINT = 'Choose change, row, key or supabase.';
    ELSIF tenant IS NOT NULL AND columns IS NULL THEN
        RAISE EXCEPTION 'a capture with a tenant needs a list of columns'
            USING ERRCODE = 'invalid_parameter_value',
                  HINT = 'Pass columns, so that a column that is added later does not reach your customers.';
    END IF;
    FOR list IN
        SELECT * FROM (VALUES ('columns', columns), ('changed', changed), ('as_text', as_text),
                              ('tenant', nullif(ARRAY[tenant], '{NULL}'))) AS v (parameter, names)
         WHERE v.names IS NOT NULL
    LOOP
        IF array_ndims(list.names) IS DISTINCT FROM 1 OR array_lower(list.names, 1) <> 1
           OR EXISTS (SELECT FROM unnest(list.names) AS u (name) WHERE u.name IS NULL) THEN
            RAISE EXCEPTION '% must be a flat list of one or more names, without NULL', list.parameter
                USING ERRCODE = 'invalid_parameter_value', HINT = 'Write it as ''{id,status}'', or leave it out.';
        END IF;
        unknown := (SELECT min(u.name)
                      FROM unnest(list.names) AS u (name)
                     WHERE NOT EXISTS (SELECT
                                         FROM pg_attribute a
                                        WHERE a.attrelid = tbl AND a.attname = u.name AND a.attnum > 0
                                          AND NOT a.attisdropped));
        IF unknown IS NOT NULL THEN
            RAISE EXCEPTION '% has no column %, which % names', tbl, to_json(unknown), list.parameter
                USING ERRCODE = 'undefined_column', HINT = 'Write the name as it is stored, with its upper case.';
        END IF;
    END LOOP;

    PERFORM outbox.check_capture_policies(topic, tenant IS NOT NULL);
    PERFORM outbox.prepare_capture();
    other := (SELECT c.tbl FROM outbox.captures() c WHERE c.topic = capture.topic AND c.tbl <> capture.tbl LIMIT 1);
    IF outbox.capture_successor(other) = tbl THEN
        RAISE EXCEPTION '% has taken the place of %, which still has the capture with the topic "%"', tbl, other, topic
            USING ERRCODE = 'duplicate_object',
                  HINT = format('Run SELECT outbox.stop_capture(%L) first, and send a snapshot afterwards.', other);
    ELSIF other IS NOT NULL THEN
        RAISE EXCEPTION '% has the topic "%" already', other, topic
            USING ERRCODE = 'duplicate_object', HINT = 'Pass another topic, since the rows of two tables would share lanes.';
    ELSIF EXISTS (SELECT FROM outbox.query_captures() q WHERE q.name = topic AND q.state <> 'removed') THEN
        RAISE EXCEPTION 'a query capture has the topic "%" already', topic
            USING ERRCODE = 'duplicate_object', HINT = 'Remove that capture first, or pass another topic.';
    END IF;
    other := (SELECT f.id
                FROM (SELECT pg_partition_ancestors(tbl) UNION SELECT p.relid FROM pg_partition_tree(tbl) p) AS f (id)
               WHERE f.id <> tbl AND outbox.capture_definition(f.id) IS NOT NULL
               LIMIT 1);
    IF other IS NOT NULL THEN
        RAISE EXCEPTION '% shares rows with %, which is captured already', tbl, other
            USING ERRCODE = 'duplicate_object',
                  HINT = format('Capture either a partitioned table or its partitions. '
                                'SELECT outbox.stop_capture(%L) removes the other capture.', other);
    END IF;

    -- A table that has lost its triggers still has its recorded options.
    earlier := (SELECT to_jsonb(r) FROM outbox.capture_records() r WHERE r.tbl = capture.tbl AND r.state <> 'removed');
    subscribers := outbox.capture_subscribers(earlier ->> 'topic', earlier ->> 'tenant' IS NOT NULL);
    definition := jsonb_build_object('topic', topic, 'source', source, 'key', key, 'columns', columns, 'changed', changed,
                                     'tenant', tenant, 'shape', shape, 'as_text', as_text,
                                     'partition', relation.relispartition);
    PERFORM outbox.record_capture(tbl::oid, definition);

    -- A call that sets one option resets the others, which would send excluded columns or stop the endpoints' events.
    -- The shape `key` excludes columns too.
    omitted := CASE WHEN columns IS NULL AND earlier ->> 'columns' IS NOT NULL THEN 'columns'
                    WHEN columns IS NULL AND earlier ->> 'shape' = 'key' AND shape <> 'key' THEN 'shape'
                    WHEN tenant IS NULL AND earlier ->> 'tenant' IS NOT NULL THEN 'tenant' END;
    IF omitted IS NOT NULL AND subscribers || outbox.capture_subscribers(topic, false) <> '{}' THEN
        -- An application that replays its migrations from the first repeats its older calls. The table is then empty,
        -- and an earlier transaction dropped the former table, which outbox.record_capture has just recorded as a gap.
        IF earlier ->> 'state' = 'lost' AND EXISTS (SELECT
                                                      FROM outbox.capture_records() r
                                                     WHERE r.tbl = capture.tbl AND r.missed_at = statement_timestamp()) THEN
            EXECUTE format('SELECT NOT EXISTS (SELECT FROM %s)', tbl) INTO is_new;
        END IF;
        IF is_new IS NOT TRUE THEN
            RAISE EXCEPTION 'the capture of % has subscribers, and this call would remove its option % (currently %)',
                            tbl, omitted, earlier -> omitted
                USING ERRCODE = 'invalid_parameter_value',
                      HINT = format('Repeat the options that `relay capture` shows. To remove one on purpose, '
                                    'run SELECT outbox.stop_capture(%L) and then outbox.capture in one transaction.', tbl);
        END IF;
        RAISE WARNING 'the capture of % has subscribers, and this call removes its option % (previously %): '
                      'unless you are replaying migrations, capture the table again with all of its options',
                      tbl, omitted, earlier -> omitted
            USING ERRCODE = '01R01';
    END IF;
    IF (earlier ->> 'topic', earlier ->> 'shape') <> (topic, shape) AND subscribers <> '{}' THEN
        RAISE WARNING '% has one capture, so % will no longer get its events with the topic "%" and the shape %: '
                      'to add a subscriber instead, capture it as before, and subscribe to that topic',
                      tbl, array_to_string(subscribers, ', '), earlier ->> 'topic', earlier ->> 'shape'
            USING ERRCODE = '01R01';
    END IF;

    -- CREATE OR REPLACE TRIGGER resets the mode, also on each partition.
    always := ARRAY(SELECT format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER %I', t.tgrelid::regclass, t.tgname)
                      FROM pg_trigger t
                     WHERE t.tgrelid IN (SELECT tbl UNION SELECT p.relid FROM pg_partition_tree(tbl) p)
                       AND t.tgname IN ('outbox_capture', 'outbox_capture_insert', 'outbox_capture_update',
                                        'outbox_capture_delete')
                       AND t.tgenabled = 'A');
    EXECUTE format('CREATE OR REPLACE TRIGGER outbox_capture AFTER TRUNCATE ON %s WHEN (false) '
                   'EXECUTE FUNCTION outbox_capture.definition(%L, %L)', tbl, topic, definition);
    -- OLD without .* would mean a column of that name. From PostgreSQL 15 on, a row that moves between the partitions of
    -- a table that a foreign key references has its UPDATE clause evaluated too, after those for DELETE and INSERT, with
    -- a tableoid of 0.
    FOR event IN
        SELECT * FROM (VALUES ('insert', 'created', 'NEW', 'NEW'), ('update', 'updated', 'OLD', 'NEW'),
                              ('delete', 'deleted', 'OLD', 'OLD')) AS v (verb, op, first, second)
    LOOP
        EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER %s ON %s FOR EACH ROW WHEN (%s) '
                       'EXECUTE FUNCTION outbox_capture.never()',
                       'outbox_capture_' || event.verb, event.verb, tbl,
                       format(CASE WHEN event.verb = 'update' AND relation.relkind = 'p'
                                   THEN 'CASE WHEN NEW.tableoid <> 0 THEN %s END' ELSE '%s' END,
                              format('outbox_capture.write(%s.tableoid, %L, '
                                     'outbox_capture.read(%L, %s.*, %1$s.*, %5$L, %L, %L, %L, %L, %L, %L))',
                                     event.second, topic, event.op, event.first, source, key, columns, changed, tenant,
                                     shape, as_text)));
    END LOOP;
    FOREACH statement IN ARRAY always LOOP
        EXECUTE statement;
    END LOOP;
    -- Where replicated deletes are captured, a replicated TRUNCATE is recorded too.
    FOR member IN
        SELECT t.tgrelid::regclass AS id, bool_or(t.tgenabled = 'A') AS is_always
          FROM pg_trigger t
         WHERE t.tgrelid IN (SELECT tbl UNION SELECT p.relid FROM pg_partition_tree(tbl) p)
           AND t.tgname IN ('outbox_capture_delete', 'outbox_capture_truncate')
           AND has_table_privilege(t.tgrelid, 'TRIGGER')
         GROUP BY t.tgrelid
    LOOP
        EXECUTE format('CREATE OR REPLACE TRIGGER outbox_capture_truncate AFTER TRUNCATE ON %s '
                       'EXECUTE FUNCTION outbox_capture.truncated(%L)', member.id, topic);
        IF member.is_always THEN
            EXECUTE format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER outbox_capture_truncate', member.id);
        END IF;
    END LOOP;

    warning := outbox.capture_size_warning(tbl);
    IF warning IS NOT NULL THEN
        RAISE WARNING '%', warning USING ERRCODE = '01R02';
    END IF;
END
$$;

COMMENT ON FUNCTION outbox.capture IS 'Makes a table insert a job for each change of a row. Replaces an earlier definition.';

-- Drops a table's capture triggers and records the removal. Returns whether the table was captured, also if it has lost
-- its triggers.
CREATE FUNCTION outbox.stop_capture(tbl regclass) RETURNS boolean
    LANGUAGE plpgsql STRICT
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    name text;
    member regclass;
    was_captured boolean := EXISTS (SELECT
                                      FROM outbox.capture_records() r
                                     WHERE r.tbl = stop_capture.tbl AND r.state <> 'removed');
BEGIN
    IF was_captured THEN
        IF NOT outbox.owns_table(tbl) THEN
            RAISE EXCEPTION 'must be owner of table %', tbl USING ERRCODE = 'insufficient_privilege';
        END IF;
        -- Waits for a concurrent outbox.capture, and lets outbox.record_capture see which locks the caller held before.
        EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', tbl);
        PERFORM outbox.record_capture(tbl::oid, NULL);
    END IF;
    FOR name IN
        SELECT t.tgname
          FROM pg_trigger t
         WHERE t.tgrelid = tbl
           AND t.tgname IN ('outbox_capture', 'outbox_capture_insert', 'outbox_capture_update', 'outbox_capture_delete')
    LOOP
        EXECUTE format('DROP TRIGGER %I ON %s', name, tbl);
    END LOOP;
    was_captured := was_captured OR FOUND;
    -- A partition that has its own capture keeps its trigger. So does a partition with another owner, because only the
    -- owner can drop a trigger. Without a capture, the trigger does nothing.
    FOR member IN
        SELECT t.tgrelid
          FROM pg_trigger t
          JOIN pg_class c ON c.oid = t.tgrelid
         WHERE t.tgrelid IN (SELECT tbl UNION SELECT p.relid FROM pg_partition_tree(tbl) p)
           AND t.tgname = 'outbox_capture_truncate' AND pg_has_role(c.relowner, 'USAGE')
           AND NOT EXISTS (SELECT FROM pg_partition_ancestors(t.tgrelid) a
                            WHERE outbox.capture_definition(a.relid) IS NOT NULL)
    LOOP
        EXECUTE format('DROP TRIGGER outbox_capture_truncate ON %s', member);
    END LOOP;
    RETURN was_captured;
END
$$;

COMMENT ON FUNCTION outbox.stop_capture IS 'Removes the triggers of outbox.capture from a table.';

-- Suppresses a captured table's events for the rest of the transaction, through the setting outbox.skip_capture. The
-- value includes the transaction id, so it cannot affect later transactions even if it is set for the whole session.
-- For the sources of query captures, see query_skip.sql.
CREATE FUNCTION outbox.skip_capture(tbl regclass) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF outbox.capture_definition(tbl) IS NULL
       AND NOT EXISTS (SELECT
                         FROM pg_trigger t
                        WHERE t.tgrelid = tbl AND t.tgparentid = 0 AND t.tgname ~ '^outbox_note_[0-9a-f_]+$') THEN
        RAISE EXCEPTION '% is not captured', tbl
            USING ERRCODE = 'undefined_object', HINT = 'outbox.captures() lists the captured tables.';
    -- The same test as in outbox.is_capture_skipped.
    ELSIF NOT pg_has_role(coalesce(nullif(current_setting('role'), 'none'), session_user),
                          (SELECT c.relowner FROM pg_class c WHERE c.oid = tbl), 'USAGE') THEN
        RAISE EXCEPTION 'must be owner of table %', tbl USING ERRCODE = 'insufficient_privilege';
    END IF;
    PERFORM set_config('outbox.skip_capture', concat_ws(' ', current_setting('outbox.skip_capture', true),
                                                        pg_current_xact_id() || ':' || tbl::oid), true);
END
$$;

COMMENT ON FUNCTION outbox.skip_capture IS 'Lets the rest of this transaction change a captured table without events.';

-- Returns whether this transaction has called outbox.skip_capture for a table. Anyone can change the setting, so it
-- counts only for the table's owner. The role is the session's, because a cascade runs as the owner for everybody.
CREATE FUNCTION outbox.is_capture_skipped(tbl oid) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (
        SELECT
          FROM pg_class c
         WHERE c.oid = tbl
           AND pg_current_xact_id() || ':' || c.oid
               = ANY (string_to_array(current_setting('outbox.skip_capture', true), ' '))
           AND pg_has_role(coalesce(nullif(current_setting('role'), 'none'), session_user), c.relowner, 'USAGE'));
END
$$;


-- Events for existing rows
--
-- outbox.capture_snapshot and outbox.capture_example take a whole row of the captured table itself, not of a partition.
-- Pass `t.*`, because `t` alone could be a column name. The caller needs the role outbox_producer.

-- Inserts a job for an existing row, with the topic <topic>.created. In the payload shape `change`, its `op` is
-- "snapshot". The job goes to all subscribers or, if `destination` is given, only to that destination, which cannot be
-- an endpoint. Returns false if the job goes to capture-fault instead.
--
-- The caller must lock the row first, or this event could be delivered after the event for a newer change:
--
--   WITH batch AS MATERIALIZED (SELECT t.*::orders AS r FROM orders t WHERE id > 0 ORDER BY id LIMIT 500 FOR SHARE)
--   SELECT count(*) FILTER (WHERE outbox.capture_snapshot(r, 'search')) FROM batch;
CREATE FUNCTION outbox.capture_snapshot(table_row anyelement, destination text DEFAULT NULL) RETURNS boolean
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

-- Returns the payload that inserting this row would produce, without writing anything:
--
--   SELECT outbox.capture_example(t.*) FROM orders t LIMIT 1;
--   SELECT outbox.capture_example(jsonb_populate_record(NULL::orders, '{}')); -- for an empty table
CREATE FUNCTION outbox.capture_example(table_row anyelement) RETURNS json
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    d record := outbox.capture_of_type(pg_typeof(table_row));
BEGIN
    RETURN (outbox_capture.read(
        'created', table_row, table_row, d.source, d.key, d.columns, d.changed, d.tenant, d.shape, d.as_text))[1].payload;
END
$$;

COMMENT ON FUNCTION outbox.capture_example IS 'The payload that an INSERT of this row into its captured table would have.';

-- Returns the capture definition of the table with this row type. Raises an error if that table is not captured.
CREATE FUNCTION outbox.capture_of_type(
    row_type regtype, OUT topic text, OUT source text[], OUT key text[], OUT columns text[], OUT changed text[],
    OUT tenant text, OUT shape text, OUT as_text text[]
)
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    SELECT d.* INTO topic, source, key, columns, changed, tenant, shape, as_text
      FROM pg_type y, jsonb_to_record(outbox.capture_definition(y.typrelid))
           AS d (topic text, source text[], key text[], columns text[], changed text[], tenant text, shape text,
                 as_text text[])
     WHERE y.oid = row_type;
    IF topic IS NULL THEN
        RAISE EXCEPTION '% is not a captured table', row_type
            USING ERRCODE = 'undefined_object', HINT = 'Pass a whole row of a table that outbox.captures() lists.';
    END IF;
END
$$;
