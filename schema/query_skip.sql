-- What outbox.skip_capture does to a query capture. A skipped change sends nothing, but the digests must follow it:
--
--   DELETE   Deleting the row that contains a document's key removes the digest, or a comparison would delete the
--            document at the receivers. Deleting another row is not noted, so it cannot hide an ordinary delete.
--   INSERT   A new document gets an empty digest, or its later deletion would not be sent.
--   UPDATE   Is not noted. The digest still describes the version that the receivers have.
--
-- `relay migrate` installs the functions from this file.

-- Returns the link columns of `source` whose rows stand for whole documents: the key's origin, or else every column
-- that contains the key.
CREATE FUNCTION outbox.query_key_columns(definition jsonb, source text) RETURNS text[]
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN ARRAY(SELECT k.column_name
                   FROM (SELECT l.*
                           FROM outbox.query_links(definition) l
                          WHERE l.target IS NULL
                          ORDER BY to_jsonb(parse_ident(l.source) || l.column_name) = definition -> 'key_origin' DESC
                          FETCH FIRST ROW WITH TIES) k
                  WHERE k.source = query_key_columns.source);
END
$$;

-- Handles a trigger's row if the transaction skips `tbl` or a table that it inherits from, and returns whether it does.
-- `texts` are the row's values of `columns`, or null if they are unknown.
CREATE FUNCTION outbox.note_skipped_change(
    name text, source text, columns text[], key_columns text[], tbl oid, operation text, texts text[]
) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (WITH RECURSIVE ancestor (id) AS (
                       SELECT tbl UNION ALL SELECT i.inhparent FROM ancestor a JOIN pg_inherits i ON i.inhrelid = a.id
                   )
                   SELECT FROM ancestor a WHERE outbox.is_capture_skipped(a.id)) THEN
        RETURN false;
    ELSIF texts IS NULL AND key_columns <> '{}' AND operation IN ('DELETE', 'TRUNCATE') THEN
        RAISE EXCEPTION 'the query capture "%" cannot skip this %, because it cannot read the keys of the rows of %',
                        name, operation, source
            USING ERRCODE = 'feature_not_supported', HINT = 'Use DELETE, and check that `relay sync` succeeds.';
    END IF;
    INSERT INTO outbox.capture_note (capture, source, column_name, value, skipped)
    SELECT name, CASE WHEN u.column_name = ANY (key_columns) THEN '' ELSE source END, u.column_name, u.value, operation
      FROM unnest(columns, texts) u (column_name, value)
     WHERE u.value IS NOT NULL AND (operation = 'INSERT' OR operation = 'DELETE' AND u.column_name = ANY (key_columns));
    RETURN true;
END
$$;

-- Returns whether the note of a document's skipped delete is still waiting. That note is committed with the delete, so
-- it is visible to any statement that follows a read in which the document was gone.
CREATE FUNCTION outbox.has_skipped_delete(name text, key text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT
                     FROM outbox.capture_note n
                    WHERE n.skipped = 'DELETE' AND left(n.value, 300) = left(key, 300) AND n.value = key
                      -- This form keeps the planner from choosing capture_note_age.
                      AND n.capture || '' = name);
END
$$;

-- Updates the digests for a batch's skipped notes. The caller holds the refresh lock.
CREATE FUNCTION outbox.handle_skipped_notes(own outbox.query_capture, notes outbox.capture_note[]) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    batch record;
    reply record;
BEGIN
    FOR batch IN
        SELECT n.skipped, n.source = '' AS has_keys, min(n.noted_at) AS oldest_at, array_agg(DISTINCT n.value) AS keys,
               jsonb_agg(jsonb_build_array(n.source, n.column_name, n.value)) AS changes
          FROM unnest(notes) n
         GROUP BY 1, 2
    LOOP
        reply := outbox.call_query_reader(
            own, CASE WHEN batch.has_keys THEN jsonb_build_object('keys', batch.keys, 'only_tenant', true)
                      ELSE jsonb_build_object('notes', batch.changes) END, own.batch_size = 1);
        IF NOT batch.has_keys THEN
            -- If the links reach too many rows, the notes of the documents' own rows suffice.
            INSERT INTO outbox.capture_note (capture, source, value, noted_at, skipped)
            SELECT DISTINCT own.name, '', jsonb_array_elements_text(reply.result), batch.oldest_at, batch.skipped;
        ELSIF batch.skipped = 'DELETE' THEN
            DELETE FROM outbox.capture_document d
             WHERE d.ctid = ANY (ARRAY(
                       SELECT s.ctid
                         FROM (SELECT unnest(batch.keys) UNION SELECT jsonb_array_elements(reply.result) ->> 'key'
                               EXCEPT
                               SELECT r.item ->> 'key'
                                 FROM jsonb_array_elements(reply.result) r (item) WHERE r.item ? 'tenant') gone (key)
                        CROSS JOIN LATERAL (
                              SELECT o.ctid FROM outbox.capture_document o
                               WHERE o.capture = own.name AND o.id = outbox.document_id(gone.key) OFFSET 0) s));
        ELSIF reply.problem IS NULL THEN
            INSERT INTO outbox.capture_document (capture, id, key, tenant, digest)
            SELECT own.name, outbox.document_id(r.key), r.key, r.tenant, ''
              FROM jsonb_to_recordset(reply.result) AS r (key text, tenant text, payload text)
             WHERE r.payload IS NOT NULL
                ON CONFLICT DO NOTHING;
        ELSE
            -- An ordinary refresh finds and reports the documents that cannot be read.
            INSERT INTO outbox.capture_note (capture, source, value) SELECT own.name, '', unnest(batch.keys);
        END IF;
    END LOOP;
END
$$;
