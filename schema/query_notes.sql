-- The part of a query capture that runs in the application's transactions: triggers that note which rows have changed.
-- They take no lock, run no query and use no sequence. They send no NOTIFY, which would serialize commits and break
-- PREPARE TRANSACTION, so replicas poll for notes.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- The triggers have no WHEN clause or column list, because either would block ALTER COLUMN TYPE.

-- One row per changed row and link column, and another if the column's value changed. A note with a null source asks
-- for a comparison. A note with an empty source contains a key that did not fit into an earlier refresh.
CREATE TABLE outbox.capture_note (
    capture     text        NOT NULL,
    source      text,
    column_name text,
    value       text,
    noted_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
    skipped     text  -- 'INSERT' or 'DELETE' after outbox.skip_capture; see query_skip.sql
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false);

ALTER TABLE outbox.capture_note REPLICA IDENTITY FULL;
CREATE INDEX capture_note_age ON outbox.capture_note (capture, noted_at);
CREATE INDEX capture_note_skipped ON outbox.capture_note (left(value, 300)) WHERE skipped IS NOT NULL AND source = '';

COMMENT ON TABLE outbox.capture_note IS 'The row changes that each query capture has not handled yet.';

-- Returns a definition's links. `source` and `target` are quoted table names. `target` is null if the column contains
-- the document's key.
CREATE FUNCTION outbox.query_links(definition jsonb)
    RETURNS TABLE (source text, column_name text, target text, target_column text)
    LANGUAGE plpgsql IMMUTABLE ROWS 10
    SET search_path = pg_catalog, pg_temp
    SET quote_all_identifiers = off
AS $$
BEGIN
    RETURN QUERY
    SELECT quote_ident(s.item ->> 'schema') || '.' || quote_ident(s.item ->> 'table'), l.item ->> 'column',
           quote_ident(l.item #>> '{to,0}') || '.' || quote_ident(l.item #>> '{to,1}'), l.item #>> '{to,2}'
      FROM jsonb_array_elements(definition -> 'sources') AS s (item),
           jsonb_array_elements(s.item -> 'links') AS l (item);
END
$$;

-- Returns the triggers that a definition needs: a row trigger and a TRUNCATE trigger on each source, and on each of its
-- partitions and inheriting tables. `tbl` is null if the source does not exist. It locks no source.
--
-- The names depend on the link columns. Changing those columns therefore replaces the trigger, which waits for the
-- transactions that have noted only the earlier columns.
CREATE FUNCTION outbox.query_triggers(name text, definition jsonb)
    RETURNS TABLE (source text, columns text[], function_name text, tbl regclass, trigger_name text,
                   is_for_rows boolean, is_inherited boolean, is_present boolean, is_working boolean)
    LANGUAGE plpgsql STABLE ROWS 10
    SET search_path = pg_catalog, pg_temp
    SET jit = off
AS $$
BEGIN
    RETURN QUERY
    WITH RECURSIVE member AS (
        SELECT s.source, s.columns, c.oid AS id, false AS is_partition,
               format('note_%s_%s', outbox.query_hash(name), outbox.query_hash(s.source || s.columns::text)) AS function
          FROM (SELECT l.source, array_agg(DISTINCT l.column_name COLLATE "C") AS columns
                  FROM outbox.query_links(definition) l
                 GROUP BY l.source) s
          LEFT JOIN pg_namespace n ON n.nspname = (parse_ident(s.source))[1]::name
          LEFT JOIN pg_class c
            ON c.relnamespace = n.oid AND c.relname = (parse_ident(s.source))[2]::name AND c.relkind IN ('r', 'p')
         UNION
        SELECT m.source, m.columns, c.oid, c.relispartition, m.function
          FROM member m JOIN pg_inherits i ON i.inhparent = m.id JOIN pg_class c ON c.oid = i.inhrelid
    )
    SELECT m.source, m.columns COLLATE "default", m.function, m.id::regclass, k.name, k.is_for_rows,
           k.is_for_rows AND m.is_partition, t.oid IS NOT NULL, t.tgenabled IN ('O', 'A') IS TRUE
      FROM member m
     CROSS JOIN LATERAL (VALUES ('outbox_' || m.function, true), ('outbox_' || m.function || '_truncate', false))
           AS k (name, is_for_rows)
      LEFT JOIN pg_proc p ON p.proname = m.function::name AND p.pronamespace = to_regnamespace('outbox_capture')
      LEFT JOIN pg_trigger t ON t.tgrelid = m.id AND t.tgname = k.name::name AND t.tgfoid = p.oid;
END
$$;

-- Returns a short hash for use in an object's name, which is limited to 63 bytes.
CREATE FUNCTION outbox.query_hash(value text) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN left(encode(sha256(convert_to(value, 'UTF8')), 'hex'), 16);
END
$$;

-- Returns the existing trigger functions of a capture.
CREATE FUNCTION outbox.note_functions(name text) RETURNS SETOF regproc
    LANGUAGE plpgsql STABLE ROWS 10
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    prefix CONSTANT text := 'note_' || outbox.query_hash(name);
BEGIN
    RETURN QUERY
    SELECT p.oid::regproc
      FROM pg_proc p
     WHERE p.pronamespace = to_regnamespace('outbox_capture') AND starts_with(p.proname, prefix);
END
$$;

-- Creates a trigger function for each source, and drops the capture's other trigger functions with their triggers.
--
-- The functions are generated because only a static reference to a column avoids reading the whole row, including its
-- TOASTed values. They run as the outbox's owner, so they print values with `concat`, which calls no application casts.
-- The INSERT is outside the exception block, where it would use a subtransaction id for each row. The SET clauses fix
-- the format of values, and override the same two settings as outbox_capture.read.
CREATE FUNCTION outbox.replace_note_functions(name text, definition jsonb) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET client_min_messages = warning
AS $$
DECLARE
    -- The arguments are the capture, the source, its link columns, and the expressions for their old and new values.
    template CONSTANT text := $body$
    DECLARE
        old_values text[];
        new_values text[];
        columns CONSTANT text[] := %3$L;
    BEGIN
        IF to_regclass('outbox.capture_note') IS NULL THEN
            RETURN NULL;
        END IF;
        BEGIN
            old_values := CASE WHEN TG_OP IN ('UPDATE', 'DELETE') THEN ARRAY[%4$s] END;
            new_values := CASE WHEN TG_OP IN ('UPDATE', 'INSERT') THEN ARRAY[%5$s] END;
        EXCEPTION WHEN OTHERS THEN
            -- The session has cached the expressions for a column's earlier type, or the column is gone.
            BEGIN
                EXECUTE %6$L INTO old_values USING OLD, TG_OP IN ('UPDATE', 'DELETE');
                EXECUTE %6$L INTO new_values USING NEW, TG_OP IN ('UPDATE', 'INSERT');
            EXCEPTION WHEN OTHERS THEN
                NULL;
            END;
        END;
        IF current_setting('outbox.skip_capture', true) <> '' THEN
            IF outbox.note_skipped_change(%1$L, %2$L, columns, %8$L, TG_RELID, TG_OP,
                                          coalesce(new_values, old_values)) THEN
                RETURN NULL;
            END IF;
        END IF;
        IF old_values IS NULL AND new_values IS NULL THEN
            INSERT INTO outbox.capture_note (capture) VALUES (%1$L);
            RETURN NULL;
        END IF;
        FOR i IN 1 .. %7$s LOOP
            INSERT INTO outbox.capture_note VALUES (%1$L, %2$L, columns[i], (coalesce(new_values, old_values))[i]);
            IF old_values <> new_values AND old_values[i] IS DISTINCT FROM new_values[i] THEN
                INSERT INTO outbox.capture_note VALUES (%1$L, %2$L, columns[i], old_values[i]);
            END IF;
        END LOOP;
        RETURN NULL;
    END
    $body$;
    source record;
    printed text;
    kept regproc[] := '{}';
    obsolete regproc;
BEGIN
    FOR source IN
        SELECT DISTINCT g.source AS name, g.columns, g.function_name FROM outbox.query_triggers(name, definition) g
    LOOP
        -- A format whose argument qualifies the columns. quote_ident does not know the keywords of PL/pgSQL.
        SELECT string_agg(format('CASE WHEN num_nulls(%%1$s"%1$s") = 0 THEN concat(%%1$s"%1$s") END',
                                 replace(replace(u.name, '"', '""'), '%', '%%')), ', ' ORDER BY u.place)
          INTO printed
          FROM unnest(source.columns) WITH ORDINALITY u (name, place);
        EXECUTE format(
            'CREATE OR REPLACE FUNCTION outbox_capture.%1$I() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER '
            'SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = iso_8601 '
            'SET extra_float_digits = 1 SET lc_monetary = "C" SET debug_print_plan = off SET exit_on_error = off '
            'AS %2$L; '
            -- Whoever creates a partition needs this privilege.
            'GRANT EXECUTE ON FUNCTION outbox_capture.%1$I TO PUBLIC',
            source.function_name,
            -- The last statement leaves the columns unqualified, because r.name can also call the function name(r).
            format(template, name, source.name, source.columns, format(printed, 'OLD.'), format(printed, 'NEW.'),
                   format('SELECT ARRAY[%s] FROM (SELECT ($1).*) AS outbox_row WHERE $2', format(printed, '')),
                   cardinality(source.columns), outbox.query_key_columns(definition, source.name)));
        kept := kept || format('outbox_capture.%I', source.function_name)::regproc;
    END LOOP;
    FOR obsolete IN SELECT f.id FROM outbox.note_functions(name) AS f (id) WHERE f.id <> ALL (kept) LOOP
        EXECUTE format('DROP FUNCTION %s CASCADE', obsolete);
    END LOOP;
END
$$;
