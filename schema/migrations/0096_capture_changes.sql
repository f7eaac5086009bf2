-- Lets query captures follow the application's migrations and outbox.skip_capture.
--
-- why:            replacing a column or detaching a partition fires no trigger, and left documents stale
-- locks:          ACCESS EXCLUSIVE on outbox.capture_note, outbox.capture_scan and outbox.query_capture, and SHARE ROW
--                 EXCLUSIVE on outbox.job and outbox.replica, briefly
-- old replicas:   may run
-- transaction:    one
-- functions:      1879fd2c1fa4

-- squawk-ignore-file ban-drop-function, require-concurrent-index-creation

ALTER TABLE outbox.query_capture
    ADD COLUMN fingerprint numeric[], ADD COLUMN code jsonb NOT NULL DEFAULT '{}', ADD COLUMN error_state text;
ALTER TABLE outbox.capture_scan ADD COLUMN error_state text;
-- The table is small, because replicas delete each note within seconds.
ALTER TABLE outbox.capture_note ADD COLUMN skipped text;
CREATE INDEX capture_note_skipped ON outbox.capture_note (left(value, 300)) WHERE skipped IS NOT NULL AND source = '';

CREATE FUNCTION outbox.is_capture_skipped(tbl oid) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_key_columns(definition jsonb, source text) RETURNS text[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.note_skipped_change(
    name text, source text, columns text[], key_columns text[], tbl oid, operation text, texts text[]
) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.skipped_notes(name text, key text) RETURNS TABLE (place tid, skipped text, noted_at timestamptz)
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.has_skipped_delete(name text, key text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.handle_skipped_notes(own outbox.query_capture, notes outbox.capture_note[]) RETURNS void
    LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION
    outbox.is_capture_skipped, outbox.query_key_columns, outbox.note_skipped_change, outbox.has_skipped_delete,
    outbox.skipped_notes, outbox.handle_skipped_notes
  FROM PUBLIC;

DROP FUNCTION outbox.check_query_login;
CREATE FUNCTION outbox.close_schema(name text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.is_query_reader(function oid) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.lock_query_reader(name text, login text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION outbox.close_schema, outbox.is_query_reader, outbox.lock_query_reader FROM PUBLIC;

CREATE FUNCTION outbox.names_in_sql(code text) RETURNS name[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_objects(definition jsonb) RETURNS TABLE (class oid, id oid, names name[])
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_fingerprint(definition jsonb) RETURNS numeric[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.code_version(class oid, id oid) RETURNS text LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_code(definition jsonb) RETURNS jsonb LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.follow_migrations(own outbox.query_capture) RETURNS outbox.query_capture
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.check_no_migration(own outbox.query_capture) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.migrated_captures() RETURNS TABLE (name text) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.is_rename(earlier outbox.query_capture, definition jsonb) RETURNS boolean
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.is_comparing(name text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';

REVOKE EXECUTE ON FUNCTION
    outbox.names_in_sql, outbox.query_objects, outbox.query_fingerprint, outbox.code_version, outbox.query_code,
    outbox.follow_migrations, outbox.check_no_migration, outbox.migrated_captures, outbox.is_rename, outbox.is_comparing
  FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.migrated_captures TO outbox_relay, outbox_reader;
