-- Records each capture outside its triggers, so that a capture that disappears can be reported and restored.
--
-- why:            a migration that rebuilds a table drops its triggers, and nothing showed that the capture had existed
-- locks:          SHARE ROW EXCLUSIVE on outbox.job and outbox.replica, briefly
-- old replicas:   may run
-- transaction:    one
-- functions:      69f67b69fbe2

-- The upgrade then calls the new outbox.prepare_capture, which records the existing captures.
CREATE TABLE outbox.capture_record (
    schema_name     text   NOT NULL,
    table_name      text   NOT NULL,
    table_oid       oid    NOT NULL,
    owner           text   NOT NULL,
    topic           text   NOT NULL,
    key             text[] NOT NULL,
    columns         text[],
    changed         text[],
    tenant          text,
    shape           text   NOT NULL,
    as_text         text[],
    removed_columns text[] NOT NULL DEFAULT '{}',
    missed_at       timestamptz,
    removed_at      timestamptz,
    CONSTRAINT capture_record_pkey PRIMARY KEY (schema_name, table_name)
);

COMMENT ON TABLE outbox.capture_record IS 'The options of each capture, kept in case its table loses the triggers.';

CREATE FUNCTION outbox.capture_records()
    RETURNS TABLE (schema_name text, table_name text, tbl regclass, state text, topic text, key text[], columns text[],
                   changed text[], tenant text, shape text, as_text text[], removed_columns text[], missed_at timestamptz)
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.owns_table(tbl oid) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';

-- No column has this type, so its constraint never locks a table.
-- squawk-ignore-file ban-create-domain-with-constraint
CREATE DOMAIN outbox.owned_table AS oid CONSTRAINT caller_owns_table CHECK (outbox.owns_table(VALUE));

CREATE FUNCTION outbox.record_capture(target outbox.owned_table, definition jsonb) RETURNS void
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.forget_capture(schema_name text, table_name text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';

REVOKE EXECUTE ON FUNCTION outbox.capture_records, outbox.owns_table, outbox.record_capture, outbox.forget_capture
  FROM PUBLIC;
GRANT SELECT ON outbox.capture_record TO outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.capture_records TO outbox_producer, outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.owns_table, outbox.record_capture TO outbox_producer;
GRANT EXECUTE ON FUNCTION outbox.forget_capture TO outbox_producer, outbox_relay;

-- A database's own pause and a pause of all databases can now exist together, so that neither ends the other.
ALTER TABLE outbox.shared_pause
    ADD COLUMN own_at timestamptz,
    ADD COLUMN automatic_at timestamptz,
    ADD COLUMN covered_why text,
    ADD COLUMN covered_until timestamptz;
