-- Query captures, which keep a document that spans several tables in sync. This file stores, applies and removes them.
-- Its functions are internal: `relay sync` calls them for the configuration's `captures`.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
--   query_notes.sql     Triggers note which rows the application has changed.
--   query_refresh.sql   A replica turns the notes into jobs.
--   query_skip.sql      Changes after outbox.skip_capture only update the digests.
--   query_scan.sql      Comparisons and snapshots refresh every document.
--   query_catalog.sql   A migration that fires no trigger starts a comparison.
--   query_reader.sql    The query runs with the privileges of the login that applied it.
--   query_read.sql      The statements that read the application's tables.

-- The lock on a capture's row is its refresh lock. The definition contains only names, so it survives a restore:
--
--   query, key, tenant, as_text   as in the configuration
--   search_path   the setting of the session that applied the capture
--   key_origin    [schema, table, column] that the key is selected from, or null
--   code_digest   a hash of the views and functions that the query uses, or null
--   sources       [{"schema", "table", "links": [{"column", "to"}]}]; `to` is the [schema, table, column] that the
--                 column equals, or null if the column contains the document's key
--   ignored       [[schema, table]]
--   columns, removed_columns   the query's columns, and those that only an earlier query had
CREATE TABLE outbox.query_capture (
    name           text    NOT NULL,
    definition     jsonb   NOT NULL,
    login          text    NOT NULL,
    -- Why the latest refresh failed, and the times of the first and the latest of the consecutive failures.
    error          text,
    error_since    timestamptz,
    failed_at      timestamptz,
    -- Whether comparisons and snapshots wait for an operator, because they would send a changed query to customers.
    is_held        boolean NOT NULL DEFAULT false,
    -- The maximum number of notes and of keys per refresh. A timeout lowers it.
    batch_size     integer NOT NULL DEFAULT 500,
    -- When to read a document that has timed out again.
    retry_at       timestamptz,
    -- When the first scan stopped recording digests without sending them; 'infinity' while it runs.
    recorded_until timestamptz,
    -- The row of a removed capture stays, so that a replica with an outdated configuration does not recreate it.
    removed_at     timestamptz,
    -- The latest results of outbox.query_fingerprint and, with a tenant, of outbox.query_code.
    fingerprint    numeric[],
    code           jsonb   NOT NULL DEFAULT '{}',
    -- The SQLSTATE of `error`, if that is set.
    error_state    text,
    CONSTRAINT query_capture_pkey PRIMARY KEY (name)
);

COMMENT ON TABLE outbox.query_capture IS 'The definition and state of each query capture.';

-- Returns every query capture, ordered by name. It locks no source. The states are:
--
--   active     The triggers and the reader exist.
--   disabled   The triggers of the sources in `unwatched` are disabled.
--   lost       A source in `unwatched` has lost a trigger, or the reader is unusable. Applying the capture repairs it.
--   gone       A source in `unwatched` does not exist.
--   removed    The capture was removed on purpose.
--
-- `error` is that of the refresh, or else of a scan. `problems` counts the documents that cannot be sent, up to 1,000.
-- `scans` contains the capture's rows of outbox.capture_scan, with `waits_for` from outbox.running_capture_scans.
-- Producers may call this function, so it returns no keys.
CREATE FUNCTION outbox.query_captures()
    RETURNS TABLE (name text, definition jsonb, login text, state text, unwatched text[], error text,
                   error_since timestamptz, is_held boolean, oldest_note_at timestamptz, problems bigint, scans jsonb)
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
    RETURN QUERY
    SELECT c.name, c.definition, c.login,
           CASE WHEN c.removed_at IS NOT NULL OR to_regtype('outbox_capture.event') IS NULL THEN 'removed'
                WHEN t.is_gone THEN 'gone'
                WHEN t.is_lost OR NOT outbox.has_query_reader(c.name, c.login) THEN 'lost'
                WHEN t.unwatched IS NOT NULL THEN 'disabled' ELSE 'active' END,
           coalesce(t.unwatched, '{}'), coalesce(c.error, s.error), coalesce(c.error_since, s.error_since), c.is_held,
           (SELECT n.noted_at FROM outbox.capture_note n WHERE n.capture = c.name ORDER BY n.noted_at LIMIT 1),
           (SELECT count(*)
              FROM (SELECT FROM outbox.capture_document d
                     WHERE d.capture = c.name AND d.problem IS NOT NULL LIMIT 1000) p),
           coalesce(s.scans, '[]')
      FROM outbox.query_capture c
     CROSS JOIN LATERAL (
           SELECT array_agg(DISTINCT g.source) AS unwatched, bool_or(g.tbl IS NULL) AS is_gone,
                  bool_or(NOT g.is_present) AS is_lost
             FROM outbox.query_triggers(c.name, c.definition) g
            WHERE g.is_for_rows AND NOT g.is_working) t
     CROSS JOIN LATERAL (
           SELECT min(o.error) AS error, min(o.error_since) AS error_since,
                  jsonb_agg(to_jsonb(o) - 'progress' || jsonb_build_object('waits_for', r.waits_for)
                            ORDER BY o.started_at) AS scans
             FROM outbox.capture_scan o
             LEFT JOIN outbox.running_capture_scans(c) r USING (kind, destination)
            WHERE o.capture = c.name) s
     ORDER BY c.name COLLATE "C";
END
$$;

-- Creates, changes or repairs a query capture, and starts a comparison if documents may be outdated. The caller must
-- own the sources. If `only_source` is given, the other sources get no triggers yet, and are not locked.
CREATE FUNCTION outbox.capture_query(name text, definition jsonb, only_source text DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    missing record;
BEGIN
    PERFORM outbox.check_capture_policies(name, definition ->> 'tenant' IS NOT NULL);
    PERFORM outbox.store_query_capture(name, definition);
    PERFORM outbox.create_query_reader(name, definition);
    -- Replacing a partitioned table's row trigger repairs its partitions too. A partition can have another owner.
    FOR missing IN
        SELECT *
          FROM (SELECT t.*, bool_and(t.is_working) OVER (PARTITION BY t.trigger_name) AS are_all_working
                  FROM outbox.query_triggers(name, definition) t
                 WHERE only_source IS NULL OR t.source = only_source) g
         WHERE CASE WHEN g.is_for_rows THEN NOT (g.are_all_working OR g.is_inherited)
                    ELSE NOT g.is_working AND outbox.owns_table(g.tbl) END
    LOOP
        EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER %s ON %s FOR EACH %s EXECUTE FUNCTION outbox_capture.%I()',
                       missing.trigger_name,
                       CASE WHEN missing.is_for_rows THEN 'INSERT OR UPDATE OR DELETE' ELSE 'TRUNCATE' END, missing.tbl,
                       CASE WHEN missing.is_for_rows THEN 'ROW' ELSE 'STATEMENT' END, missing.function_name);
    END LOOP;
END
$$;

-- Waits for other changes and for a running batch, so that the application does not once the caller has locked a source.
CREATE FUNCTION outbox.begin_query_change(name text) RETURNS void
    LANGUAGE plpgsql STRICT
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.lock_own_query_capture(name);
END
$$;

-- Removes a query capture with its triggers, notes and digests. Returns whether the capture existed.
CREATE FUNCTION outbox.stop_query_capture(name text) RETURNS boolean
    LANGUAGE plpgsql STRICT
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    earlier CONSTANT outbox.query_capture := outbox.lock_own_query_capture(name);
BEGIN
    -- The slow statements come first, because dropping the triggers blocks the application until the commit.
    DELETE FROM outbox.capture_document d WHERE d.capture = name;
    DELETE FROM outbox.capture_note n WHERE n.capture = name;
    DELETE FROM outbox.capture_scan s WHERE s.capture = name;
    UPDATE outbox.query_capture c
       SET removed_at = now(), error = NULL, error_since = NULL, failed_at = NULL, is_held = false
     WHERE c.name = earlier.name;
    PERFORM outbox.drop_query_reader(name);
    PERFORM outbox.replace_note_functions(name, NULL);
    DELETE FROM outbox.capture_note n WHERE n.capture = name;
    RETURN earlier.name IS NOT NULL;
END
$$;

-- Takes the refresh lock and returns the capture's row, or null for a new or removed capture. Raises an error unless
-- the session's role has the privileges of the login that applied the capture, or owns every table with its triggers.
CREATE FUNCTION outbox.lock_own_query_capture(name text) RETURNS outbox.query_capture
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT text := coalesce(nullif(current_setting('role'), 'none'), session_user);
    capture outbox.query_capture;
    owns_tables boolean;
BEGIN
    -- Its lock also serializes changes to captures that have no row yet, and the grants on the schema outbox_query.
    PERFORM outbox.prepare_capture();
    SELECT * INTO capture
      FROM outbox.query_capture c WHERE c.name = lock_own_query_capture.name AND c.removed_at IS NULL FOR UPDATE;
    SELECT bool_and(pg_has_role(caller, c.relowner, 'USAGE')) INTO owns_tables
      FROM outbox.note_functions(name) AS f (id)
      JOIN pg_trigger t ON t.tgfoid = f.id AND t.tgparentid = 0
      JOIN pg_class c ON c.oid = t.tgrelid;
    IF NOT (coalesce(owns_tables, false)
            OR coalesce(pg_has_role(caller, to_regrole(quote_ident(capture.login)), 'USAGE'), owns_tables IS NULL)) THEN
        RAISE EXCEPTION 'the query capture "%" belongs to another user', name
            USING ERRCODE = 'insufficient_privilege',
                  HINT = 'Connect as the owner of its sources, or choose another name.';
    END IF;
    RETURN capture;
END
$$;

-- The part of outbox.capture_query that needs the privileges of the outbox's owner. Call it before creating the
-- triggers, whose state shows whether changes were missed.
CREATE FUNCTION outbox.store_query_capture(name text, definition jsonb) RETURNS void
    LANGUAGE plpgsql STRICT
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT text := coalesce(nullif(current_setting('role'), 'none'), session_user);
    earlier outbox.query_capture := outbox.lock_own_query_capture(name);
    -- These parts of a definition do not decide what documents contain, or outbox.follow_migrations has handled them.
    lookups CONSTANT text[] := '{sources,ignored,key_origin,removed_columns,code_digest}';
    is_changed boolean := earlier.definition - lookups <> definition - lookups;
    has_tenant CONSTANT boolean := coalesce(definition ->> 'tenant', earlier.definition ->> 'tenant') IS NOT NULL;
    unusable text;
BEGIN
    IF name COLLATE "C" !~ '^[A-Za-z0-9_][A-Za-z0-9_./-]{0,199}$' OR starts_with(name || '.', 'relay.') THEN
        RAISE EXCEPTION '% cannot be the name of a capture', to_json(name)
            USING ERRCODE = 'invalid_parameter_value',
                  HINT = 'Use up to 200 ASCII letters, digits and _ . / - whose first word is not "relay".';
    ELSIF EXISTS (SELECT FROM outbox.captures() c WHERE c.topic = name) THEN
        RAISE EXCEPTION 'a table capture has the topic "%" already', name
            USING ERRCODE = 'duplicate_object', HINT = 'Remove that capture first, or choose another name.';
    END IF;
    SELECT min(g.source) INTO unusable
      FROM outbox.query_triggers(name, definition) g
      LEFT JOIN pg_class c ON c.oid = g.tbl AND c.relnamespace <> 'outbox'::regnamespace
     WHERE g.is_for_rows AND NOT g.is_inherited AND pg_has_role(caller, c.relowner, 'USAGE') IS NOT TRUE;
    IF unusable IS NOT NULL THEN
        RAISE EXCEPTION 'the source % must be a table of the application that % owns', unusable, quote_ident(caller)
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    SELECT min(g.source || '.' || quote_ident(a.attname)) INTO unusable
      FROM outbox.query_triggers(name, definition) g
      JOIN pg_attribute a ON a.attrelid = g.tbl AND a.attname = ANY (g.columns) AND a.attgenerated = 'v';
    IF unusable IS NOT NULL THEN
        RAISE EXCEPTION 'the link column % is a virtual generated column, which triggers cannot read', unusable
            USING ERRCODE = 'feature_not_supported', HINT = 'Make the column STORED, or link another column.';
    END IF;

    IF is_changed AND has_tenant THEN
        is_changed := NOT outbox.is_rename(earlier, definition);
    END IF;
    earlier := outbox.follow_migrations(earlier);

    PERFORM outbox.open_query_readers(name, caller);
    INSERT INTO outbox.query_capture AS c (name, definition, login, recorded_until, fingerprint, code)
    VALUES (name, definition, caller, CASE WHEN has_tenant THEN timestamptz 'infinity' END,
            outbox.query_fingerprint(definition), CASE WHEN has_tenant THEN outbox.query_code(definition) ELSE '{}' END)
        ON CONFLICT ON CONSTRAINT query_capture_pkey DO UPDATE
       SET definition = excluded.definition, login = excluded.login, error = NULL, error_since = NULL, failed_at = NULL,
           batch_size = DEFAULT, is_held = (earlier.is_held OR is_changed AND has_tenant) IS TRUE, removed_at = NULL,
           fingerprint = excluded.fingerprint, code = excluded.code,
           recorded_until = CASE WHEN c.removed_at IS NULL THEN c.recorded_until ELSE excluded.recorded_until END;
    UPDATE outbox.capture_scan s SET error = NULL, error_since = NULL, failed_at = NULL WHERE s.capture = name;

    IF earlier.name IS NULL THEN
        DELETE FROM outbox.capture_scan s WHERE s.capture = name;
        INSERT INTO outbox.capture_scan (capture, kind)
        VALUES (name, CASE WHEN has_tenant THEN 'record' ELSE 'compare' END);
    ELSIF earlier.definition - 'removed_columns' - 'code_digest' <> definition - 'removed_columns' - 'code_digest'
          -- This includes a new partition, whose TRUNCATE has had no trigger.
          OR EXISTS (SELECT FROM outbox.query_triggers(name, definition) g WHERE NOT g.is_working) THEN
        -- A running scan has compared its earlier batches under the old conditions.
        UPDATE outbox.capture_scan s SET progress = DEFAULT, examined = 0
         WHERE s.capture = name AND s.finished_at IS NULL;
        -- The comparison that is now held may also stand for changes to rows.
        PERFORM outbox.request_comparison(name, 'prune')
          WHERE is_changed AND has_tenant
            AND (outbox.is_comparing(name) AND NOT earlier.is_held
                 OR EXISTS (SELECT FROM outbox.query_triggers(name, earlier.definition) g
                              JOIN outbox.query_links(definition) l USING (source)
                             WHERE g.is_for_rows AND NOT g.is_working));
        PERFORM outbox.request_comparison(name, 'compare');
    END IF;
    PERFORM outbox.replace_note_functions(name, definition);
END
$$;
