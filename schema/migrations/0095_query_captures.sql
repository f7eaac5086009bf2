-- Adds query captures, which keep a document that spans several tables in sync.
--
-- why:            triggers that join tables leave stale documents under concurrent writes
-- locks:          SHARE ROW EXCLUSIVE on outbox.job and outbox.replica, briefly
-- old replicas:   may run
-- transaction:    one
-- functions:      6868708d6f1a

CREATE TABLE outbox.query_capture (
    name           text    NOT NULL,
    definition     jsonb   NOT NULL,
    login          text    NOT NULL,
    error          text,
    error_since    timestamptz,
    failed_at      timestamptz,
    is_held        boolean NOT NULL DEFAULT false,
    batch_size     integer NOT NULL DEFAULT 500,
    retry_at       timestamptz,
    recorded_until timestamptz,
    removed_at     timestamptz,
    CONSTRAINT query_capture_pkey PRIMARY KEY (name)
);

COMMENT ON TABLE outbox.query_capture IS 'The definition and state of each query capture.';

CREATE TABLE outbox.capture_note (
    capture     text        NOT NULL,
    source      text,
    column_name text,
    value       text,
    noted_at    timestamptz NOT NULL DEFAULT clock_timestamp()
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false);

ALTER TABLE outbox.capture_note REPLICA IDENTITY FULL;

CREATE INDEX capture_note_age ON outbox.capture_note (capture, noted_at);

COMMENT ON TABLE outbox.capture_note IS 'The row changes that each query capture has not handled yet.';

CREATE TABLE outbox.capture_document (
    capture     text    NOT NULL,
    id          text    COLLATE "C" NOT NULL,
    key         text,
    tenant      text,
    digest      bytea,
    is_recorded boolean NOT NULL DEFAULT false,
    problem     text,
    timeouts    integer,
    CONSTRAINT capture_document_pkey PRIMARY KEY (capture, id)
);

CREATE INDEX capture_document_problem ON outbox.capture_document (capture, timeouts) WHERE problem IS NOT NULL;

COMMENT ON TABLE outbox.capture_document IS 'A digest of each document that a query capture has queued.';

CREATE TABLE outbox.capture_scan (
    capture      text        NOT NULL,
    kind         text        NOT NULL,
    destination  text        NOT NULL DEFAULT '',
    progress     jsonb       NOT NULL DEFAULT '{}',
    examined     bigint      NOT NULL DEFAULT 0,
    sent         bigint      NOT NULL DEFAULT 0,
    batch_size   integer     NOT NULL DEFAULT 500,
    max_backlog  integer     NOT NULL DEFAULT 2000,
    must_repeat  boolean     NOT NULL DEFAULT false,
    started_at   timestamptz NOT NULL DEFAULT now(),
    stepped_at   timestamptz NOT NULL DEFAULT now(),
    finished_at  timestamptz,
    error        text,
    error_since  timestamptz,
    failed_at    timestamptz,
    CONSTRAINT capture_scan_pkey PRIMARY KEY (capture, kind, destination)
);

COMMENT ON TABLE outbox.capture_scan IS 'The progress of the comparisons and snapshots of query captures.';

CREATE FUNCTION outbox.query_captures()
    RETURNS TABLE (name text, definition jsonb, login text, state text, unwatched text[], error text,
                   error_since timestamptz, is_held boolean, oldest_note_at timestamptz, problems bigint, scans jsonb)
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.capture_query(name text, definition jsonb, only_source text DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.begin_query_change(name text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.stop_query_capture(name text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.lock_own_query_capture(name text) RETURNS outbox.query_capture LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.store_query_capture(name text, definition jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_links(definition jsonb)
    RETURNS TABLE (source text, column_name text, target text, target_column text) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_triggers(name text, definition jsonb)
    RETURNS TABLE (source text, columns text[], function_name text, tbl regclass, trigger_name text,
                   is_for_rows boolean, is_inherited boolean, is_present boolean, is_working boolean)
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_hash(value text) RETURNS text LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.note_functions(name text) RETURNS SETOF regproc LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.replace_note_functions(name text, definition jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.document_id(key text) RETURNS text LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.send_documents(
    capture outbox.query_capture, keys text[], scan outbox.capture_scan, resend_recorded boolean, is_last_try boolean
) RETURNS integer LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.retry_document(own outbox.query_capture) RETURNS integer LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.begin_capture_batch(name text) RETURNS outbox.query_capture LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.end_capture_batch(state text, batch_size integer, attempted integer) RETURNS integer
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.capture_work()
    RETURNS TABLE (name text, is_scan boolean, error_since timestamptz, failed_at timestamptz)
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.refresh_capture(name text, OUT outcome text, OUT jobs integer) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.request_comparison(name text, kind text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.start_capture_scan(
    name text, kind text, destination text DEFAULT NULL, to_all boolean DEFAULT false, max_backlog integer DEFAULT NULL
) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.cancel_capture_snapshot(name text, destination text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.running_capture_scans(own outbox.query_capture)
    RETURNS TABLE (kind text, destination text, room integer, waits_for text) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.scan_capture(name text, OUT outcome text, OUT jobs integer) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_reader(name text) RETURNS text LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.has_query_reader(name text, login text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.check_query_login(login text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.drop_query_reader(name text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.open_query_readers(name text, login text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.create_query_reader(name text, definition jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.close_query_readers() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.call_query_reader(
    capture outbox.query_capture, request jsonb, is_last_try boolean, OUT result jsonb, OUT problem text
) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.has_timed_out() RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.run_query(definition jsonb, statement text) RETURNS jsonb[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_relation(definition jsonb) RETURNS text LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.convert_query_values(definition jsonb, relation text, column_name text, texts text[])
    RETURNS text[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.follow_query_links(definition jsonb, notes jsonb[]) RETURNS text[]
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.read_documents(definition jsonb, condition text) RETURNS jsonb[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.read_documents_by_key(definition jsonb, keys text[]) RETURNS jsonb[]
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.list_query_keys(definition jsonb, previous jsonb, max_keys integer) RETURNS jsonb
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.read_query(definition jsonb, request jsonb) RETURNS jsonb LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_example(definition jsonb, wanted_key text DEFAULT NULL)
    RETURNS TABLE (key text, tenant text, payload json, problem text) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.capture_backlog(topics text[], with_tenant boolean, destination text, level integer, cap integer)
    RETURNS TABLE (receiver text, waiting bigint) LANGUAGE plpgsql AS 'BEGIN END';

CREATE CONSTRAINT TRIGGER query_capture_close_readers AFTER INSERT OR UPDATE OF definition ON outbox.query_capture
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION outbox.close_query_readers();

REVOKE EXECUTE ON FUNCTION
    outbox.query_captures, outbox.capture_query, outbox.begin_query_change, outbox.stop_query_capture,
    outbox.lock_own_query_capture, outbox.store_query_capture, outbox.query_links, outbox.query_triggers,
    outbox.query_hash, outbox.note_functions, outbox.replace_note_functions, outbox.document_id,
    outbox.send_documents, outbox.begin_capture_batch, outbox.end_capture_batch, outbox.capture_work,
    outbox.refresh_capture, outbox.request_comparison, outbox.start_capture_scan, outbox.cancel_capture_snapshot,
    outbox.running_capture_scans, outbox.scan_capture, outbox.query_reader, outbox.has_query_reader,
    outbox.drop_query_reader, outbox.open_query_readers, outbox.create_query_reader, outbox.close_query_readers,
    outbox.call_query_reader, outbox.has_timed_out, outbox.run_query, outbox.query_relation,
    outbox.convert_query_values, outbox.follow_query_links, outbox.read_documents, outbox.read_documents_by_key,
    outbox.list_query_keys, outbox.read_query, outbox.query_example, outbox.capture_backlog,
    outbox.retry_document, outbox.check_query_login
  FROM PUBLIC;
GRANT SELECT ON outbox.query_capture, outbox.capture_note, outbox.capture_document, outbox.capture_scan
   TO outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.query_captures TO outbox_producer, outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION
    outbox.capture_work, outbox.refresh_capture, outbox.scan_capture, outbox.start_capture_scan,
    outbox.cancel_capture_snapshot
   TO outbox_relay;
GRANT EXECUTE ON FUNCTION
    outbox.capture_query, outbox.stop_query_capture, outbox.begin_query_change, outbox.store_query_capture,
    outbox.create_query_reader, outbox.query_reader, outbox.query_hash, outbox.query_links, outbox.query_triggers,
    outbox.read_query, outbox.run_query, outbox.query_relation, outbox.convert_query_values,
    outbox.follow_query_links, outbox.read_documents, outbox.read_documents_by_key, outbox.list_query_keys,
    outbox.query_example
   TO outbox_producer;
