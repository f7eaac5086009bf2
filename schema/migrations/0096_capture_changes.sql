-- Lets query captures follow changes to their sources' definitions.
--
-- why:            replacing a column or detaching a partition fires no trigger, and left documents stale
-- locks:          ACCESS EXCLUSIVE on outbox.capture_note, and SHARE ROW EXCLUSIVE on outbox.job and outbox.replica,
--                 briefly
-- old replicas:   may run
-- transaction:    one
-- functions:      36b646eaa8d9

ALTER TABLE outbox.capture_note ADD COLUMN skipped text;
CREATE INDEX capture_note_skipped_delete ON outbox.capture_note (left(value, 300)) WHERE skipped = 'DELETE';

CREATE FUNCTION outbox.is_capture_skipped(tbl oid) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.query_key_columns(definition jsonb, source text) RETURNS text[] LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.note_skipped_change(
    name text, source text, columns text[], key_columns text[], tbl oid, operation text, texts text[]
) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.has_skipped_delete(name text, key text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.handle_skipped_notes(own outbox.query_capture, notes outbox.capture_note[]) RETURNS void
    LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION
    outbox.is_capture_skipped, outbox.query_key_columns, outbox.note_skipped_change, outbox.has_skipped_delete,
    outbox.handle_skipped_notes
  FROM PUBLIC;

DROP FUNCTION outbox.check_query_login;
CREATE FUNCTION outbox.close_schema(name text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.is_query_reader(function oid) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.lock_query_reader(name text, login text) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION outbox.close_schema, outbox.is_query_reader, outbox.lock_query_reader FROM PUBLIC;
