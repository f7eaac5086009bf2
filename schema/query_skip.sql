-- What outbox.skip_capture does to a query capture. A skipped change sends nothing, but the digests must follow it:
--
--   DELETE   Deleting the row that contains a document's key removes the digest, or a comparison would delete the
--            document at the receivers. Deleting another row is not noted, so it cannot hide an ordinary delete.
--   INSERT   A new document gets an empty digest, or its later deletion would not be sent.
--   UPDATE   Is not noted. The digest still describes the version that the receivers have.
--   TRUNCATE Cannot be skipped, because the rows' keys are unknown. It starts a comparison, as it does otherwise.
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
-- `texts` are the row's values of `columns`. If they are null, as for a TRUNCATE, the change is not skipped.
CREATE FUNCTION outbox.note_skipped_change(
    name text, source text, columns text[], key_columns text[], tbl oid, operation text, texts text[]
) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF texts IS NULL OR
       NOT EXISTS (WITH RECURSIVE ancestor (id) AS (
                       SELECT tbl UNION ALL SELECT i.inhparent FROM ancestor a JOIN pg_inherits i ON i.inhrelid = a.id
                   )
                   SELECT FROM ancestor a WHERE outbox.is_capture_skipped(a.id)) THEN
        RETURN false;
    END IF;
    INSERT INTO outbox.capture_note (capture, source, column_name, value, skipped)
    SELECT name, CASE WHEN u.column_name = ANY (key_columns) THEN '' ELSE source END, u.column_name, u.value, operation
      FROM unnest(columns, texts) u (column_name, value)
     WHERE u.value IS NOT NULL AND (operation = 'INSERT' OR operation = 'DELETE' AND u.column_name = ANY (key_columns));
    RETURN true;
END
$$;

-- Returns the waiting notes of the skipped inserts and deletes of the row that contains a document's key.
CREATE FUNCTION outbox.skipped_notes(name text, key text)
    RETURNS TABLE (place tid, skipped text, noted_at timestamptz)
    LANGUAGE plpgsql STABLE ROWS 1
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT n.ctid, n.skipped, n.noted_at
      FROM outbox.capture_note n
     WHERE n.skipped IS NOT NULL AND n.source = '' AND n.column_name IS NOT NULL
       AND left(n.value, 300) = left(key, 300) AND n.value = key
       -- This form keeps the planner from choosing capture_note_age.
       AND n.capture || '' = name;
END
$$;

-- Returns whether the note of a document's skipped delete is still waiting, and no skipped insert has undone it. The
-- note is committed with the delete, so any statement sees it after a read in which the document was gone.
CREATE FUNCTION outbox.has_skipped_delete(name text, key text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT n.skipped = 'DELETE'
              FROM outbox.skipped_notes(name, key) n ORDER BY n.noted_at DESC LIMIT 1) IS TRUE;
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
    -- After a row is reloaded, its document can be gone only through a later change, which the earlier delete must not
    -- hide. Notes are not handled in order, so whichever of the two is handled first cancels the delete.
    DELETE FROM outbox.capture_note d
     WHERE d.ctid = ANY (ARRAY(SELECT w.place
                                 FROM unnest(notes) n, outbox.skipped_notes(own.name, n.value) w
                                WHERE n.skipped = 'INSERT' AND n.source = '' AND n.column_name IS NOT NULL
                                  AND w.skipped = 'DELETE' AND w.noted_at < n.noted_at));
    FOR batch IN
        SELECT n.skipped, n.source = '' AS has_keys, min(n.noted_at) AS oldest_at, array_agg(DISTINCT n.value) AS keys,
               jsonb_agg(jsonb_build_array(n.source, n.column_name, n.value)) AS changes
          FROM (SELECT u.*, max(u.noted_at) FILTER (WHERE u.source = '' AND u.column_name IS NOT NULL)
                                OVER (PARTITION BY u.value) AS latest_at
                  FROM unnest(notes) u) n
         WHERE n.skipped = 'INSERT'
            OR n.noted_at = n.latest_at
               AND NOT EXISTS (SELECT FROM outbox.skipped_notes(own.name, n.value) w
                                WHERE w.skipped = 'INSERT' AND w.noted_at > n.noted_at)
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
