-- Records each capture outside its triggers, because a migration that rebuilds a table drops the triggers with it. The
-- record lets the relay report the loss and restore the capture. Row changes never read it.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- Where triggers exist, they are the truth. A capture therefore keeps working without its record, as after a test
-- cleaner has truncated every table, and outbox.prepare_capture records it again.

-- One row per table name, because a rebuilt or restored table keeps only its name. The row of a removed capture stays,
-- so that a deployment does not recreate the capture. The table is in the schema outbox, so that its rows also outlast
-- DROP SCHEMA outbox_capture.
--
-- A renamed table keeps its row, which is then found by topic. Such a match also requires the same owner or OID, so that
-- no user can affect another user's record by choosing its topic.
CREATE TABLE outbox.capture_record (
    schema_name     text   NOT NULL,
    table_name      text   NOT NULL,
    -- Only a hint: a restore changes OIDs.
    table_oid       oid    NOT NULL,
    owner           text   NOT NULL,
    topic           text   NOT NULL,
    key             text[] NOT NULL,
    columns         text[],
    changed         text[],
    tenant          text,
    shape           text   NOT NULL,
    as_text         text[],
    -- The columns that an earlier definition sent, and the current one does not.
    removed_columns text[] NOT NULL DEFAULT '{}',
    -- The end of the latest period without working triggers, until outbox.capture_dismiss.
    missed_at       timestamptz,
    removed_at      timestamptz,
    CONSTRAINT capture_record_pkey PRIMARY KEY (schema_name, table_name)
);

COMMENT ON TABLE outbox.capture_record IS 'The options of each capture, kept in case its table loses the triggers.';

-- Returns every existing or recorded capture. It locks no captured table. `tbl` is the table that has the name now, or
-- null. The function is SECURITY DEFINER, because a table's owner cannot read outbox.capture_record. The states are:
--
--   active     The triggers exist and fire.
--   disabled   The table has its definition, but a row trigger is disabled, dropped or replaced.
--   replaced   The table has its triggers, but another table has taken its place; see outbox.capture_successor.
--   lost       A table with the recorded name exists, but has no capture.
--   gone       No table has the recorded name.
--   removed    The capture was removed on purpose, or the table has become a partition of a captured table.
CREATE FUNCTION outbox.capture_records()
    RETURNS TABLE (schema_name text, table_name text, tbl regclass, state text, topic text, key text[], columns text[],
                   changed text[], tenant text, shape text, as_text text[], removed_columns text[], missed_at timestamptz)
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET jit = off
AS $$
BEGIN
    RETURN QUERY
    WITH existing AS MATERIALIZED (
        SELECT n.nspname::text AS nspname, t.relname::text AS relname, c.*, r.schema_name AS recorded_schema,
               r.table_name AS recorded_table, r.removed_columns, r.missed_at
          FROM outbox.captures() c
          JOIN pg_class t ON t.oid = c.tbl
          JOIN pg_namespace n ON n.oid = t.relnamespace
          LEFT JOIN LATERAL (
               SELECT o.*
                 FROM outbox.capture_record o
                WHERE o.topic = c.topic
                  AND ((o.schema_name, o.table_name) = (n.nspname, t.relname) OR o.table_oid = t.oid
                       OR o.owner = pg_get_userbyid(t.relowner))
                ORDER BY o.removed_at IS NULL DESC, (o.schema_name, o.table_name) = (n.nspname, t.relname) DESC
                LIMIT 1) r ON true
    )
    SELECT e.nspname, e.relname, e.tbl,
           CASE WHEN outbox.capture_successor(e.tbl) IS NOT NULL THEN 'replaced'
                WHEN e.enabled THEN 'active' ELSE 'disabled' END,
           e.topic, e.key, e.columns, e.changed, e.tenant, e.shape, e.as_text, coalesce(e.removed_columns, '{}'), e.missed_at
      FROM existing e
     UNION ALL
    SELECT r.schema_name, r.table_name, t.oid::regclass,
           CASE WHEN r.removed_at IS NOT NULL OR to_regtype('outbox_capture.event') IS NULL
                     OR EXISTS (SELECT
                                  FROM pg_trigger g
                                 WHERE g.tgrelid = t.oid AND g.tgname = 'outbox_capture_insert' AND g.tgparentid <> 0)
                THEN 'removed'
                WHEN t.oid IS NULL THEN 'gone' ELSE 'lost' END,
           r.topic, r.key, r.columns, r.changed, r.tenant, r.shape, r.as_text, r.removed_columns, r.missed_at
      FROM outbox.capture_record r
      LEFT JOIN pg_namespace n ON n.nspname = r.schema_name::name
      LEFT JOIN pg_class t ON t.relnamespace = n.oid AND t.relname = r.table_name::name AND t.relkind IN ('r', 'p')
     WHERE NOT EXISTS (SELECT
                         FROM existing e
                        WHERE (r.schema_name, r.table_name) IN ((e.nspname, e.relname), (e.recorded_schema, e.recorded_table)));
END
$$;

-- Returns whether the current user owns the table.
CREATE FUNCTION outbox.owns_table(tbl oid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_class c WHERE c.oid = tbl AND pg_has_role(c.relowner, 'USAGE'));
END
$$;

-- The argument type of outbox.record_capture. As with outbox.permitted_timer, PostgreSQL checks it as the caller. The
-- session's role would not do, because an application may call outbox.capture from a SECURITY DEFINER function.
CREATE DOMAIN outbox.owned_table AS oid CONSTRAINT caller_owns_table CHECK (outbox.owns_table(VALUE));

-- Records a table's new definition, or the removal of its capture if `definition` is null. outbox.capture and
-- outbox.stop_capture call it before they change the triggers, whose state shows whether changes were missed.
CREATE FUNCTION outbox.record_capture(target outbox.owned_table, definition jsonb) RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    id CONSTANT oid := target;
    earlier record;
    entry outbox.capture_record;
    former oid;
BEGIN
    SELECT * INTO earlier FROM outbox.capture_records() r WHERE r.tbl = id;
    entry := jsonb_populate_record(entry, coalesce(definition, to_jsonb(earlier)));
    IF entry.topic IS NULL THEN
        RETURN;
    END IF;
    SELECT n.nspname, c.relname, c.oid, pg_get_userbyid(c.relowner)
      INTO STRICT entry.schema_name, entry.table_name, entry.table_oid, entry.owner
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = id;
    entry.removed_at := CASE WHEN definition IS NULL THEN statement_timestamp() END;

    -- No change was missed if this transaction dropped or renamed the former table, whose lock it then still holds.
    former := CASE earlier.state WHEN 'replaced' THEN id WHEN 'lost' THEN
        (SELECT nullif(r.table_oid, id)
           FROM outbox.capture_record r
          WHERE (r.schema_name, r.table_name) = (entry.schema_name, entry.table_name)) END;
    entry.missed_at := earlier.missed_at;
    IF earlier.state IN ('disabled', 'replaced', 'lost') AND NOT EXISTS (
        SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = former AND l.mode = 'AccessExclusiveLock'
    ) THEN
        entry.missed_at := statement_timestamp();
    END IF;
    -- Payloads have lacked a renamed column, unless this transaction renamed it. A new name in place of a missing column
    -- is the only trace of a rename.
    IF earlier.state = 'active' AND entry.shape <> 'key' AND NOT entry.columns <@ earlier.columns
       AND NOT earlier.columns <@ ARRAY(SELECT a.attname::text FROM pg_attribute a WHERE a.attrelid = id)
       AND NOT EXISTS (
           SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = id AND l.mode = 'AccessExclusiveLock'
       ) THEN
        entry.missed_at := statement_timestamp();
    END IF;

    -- The shape `key` sends only the key, and a definition without `columns` sends every column.
    entry.removed_columns := ARRAY(
        SELECT u.name
          FROM unnest(earlier.removed_columns || CASE
                          WHEN earlier.topic IS NULL OR earlier.shape = 'key' THEN '{}'
                          ELSE coalesce(earlier.columns, ARRAY(SELECT a.attname::text
                                                                 FROM pg_attribute a
                                                                WHERE a.attrelid = id AND a.attnum > 0
                                                                  AND NOT a.attisdropped)) END) AS u (name)
         WHERE u.name <> ALL (entry.key) AND (entry.shape = 'key' OR u.name <> ALL (entry.columns))
         GROUP BY u.name
         ORDER BY u.name);

    -- The capture may also be recorded under a former name of its table, or of the table that had its topic. Missed
    -- changes concern the topic's receivers, so their warning moves with the topic.
    WITH superseded AS (
        UPDATE outbox.capture_record r
           SET removed_at = coalesce(r.removed_at, statement_timestamp()), missed_at = greatest(r.missed_at, entry.missed_at)
         WHERE r.topic IN (entry.topic, CASE WHEN earlier.state <> 'removed' THEN earlier.topic END)
           AND (r.table_oid = id OR r.owner = entry.owner)
           AND NOT EXISTS (SELECT
                             FROM outbox.capture_records() o
                            WHERE (o.schema_name, o.table_name) = (r.schema_name, r.table_name) AND o.tbl <> id
                              AND o.state IN ('active', 'disabled', 'replaced'))
        RETURNING r.missed_at
    )
    SELECT greatest(max(s.missed_at), entry.missed_at) INTO entry.missed_at FROM superseded s;

    INSERT INTO outbox.capture_record SELECT entry.*
        ON CONFLICT (schema_name, table_name) DO UPDATE
       SET (table_oid, owner, topic, key, columns, changed, tenant, shape, as_text, removed_columns, missed_at, removed_at)
           = (excluded.table_oid, excluded.owner, excluded.topic, excluded.key, excluded.columns, excluded.changed,
              excluded.tenant, excluded.shape, excluded.as_text, excluded.removed_columns, excluded.missed_at,
              excluded.removed_at);
END
$$;

-- Records the removal of a capture whose table is gone, and returns whether there was one. The session's role must be
-- the table's last owner, or an operator.
CREATE FUNCTION outbox.forget_capture(schema_name text, table_name text) RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    last_owner text;
BEGIN
    UPDATE outbox.capture_record r SET removed_at = statement_timestamp()
     WHERE (r.schema_name, r.table_name) = (forget_capture.schema_name, forget_capture.table_name)
       AND (r.schema_name, r.table_name) IN (SELECT o.schema_name, o.table_name
                                               FROM outbox.capture_records() o
                                              WHERE o.state = 'gone')
    RETURNING r.owner INTO last_owner;
    IF FOUND AND (pg_has_role(caller, to_regrole(quote_ident(last_owner)), 'USAGE')
                  OR has_table_privilege(caller, 'outbox.job', 'UPDATE')) IS NOT TRUE THEN
        RAISE EXCEPTION 'must be %, who owned the table, or have the role outbox_relay', quote_ident(last_owner)
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN FOUND;
END
$$;
