-- Turns a query capture's notes into jobs.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- A document's last event is always right. A note is visible only after its transaction has committed, and a refresh
-- reads the links and the documents after it has taken the notes. Any change that those reads miss has its own note.
-- The refreshes and scans of a capture run one at a time, so jobs are in the order of the reads.

-- What was last queued for each document. A document with a problem keeps its digest, and is read again at its next
-- note or comparison. After a timeout it is also retried, because the server may only have been busy.
CREATE TABLE outbox.capture_document (
    capture     text    NOT NULL,
    id          text    COLLATE "C" NOT NULL,    -- see outbox.document_id
    key         text,
    tenant      text,
    digest      bytea,                           -- null if receivers have no version; empty to force an event
    is_recorded boolean NOT NULL DEFAULT false,  -- whether the first scan stored the digest without sending a job
    problem     text,
    timeouts    integer,                         -- consecutive reads that timed out, or null
    CONSTRAINT capture_document_pkey PRIMARY KEY (capture, id)
);

CREATE INDEX capture_document_problem ON outbox.capture_document (capture, timeouts) WHERE problem IS NOT NULL;

COMMENT ON TABLE outbox.capture_document IS 'A digest of each document that a query capture has queued.';

-- Returns the part of a document's entity key after the colon, as outbox_capture.read does for a row. A null key has an
-- id too, so that its problem can be stored. The function has no SET clause, so that PostgreSQL can inline it.
CREATE FUNCTION outbox.document_id(key text) RETURNS text
    LANGUAGE sql STABLE
    RETURN CASE WHEN octet_length(key) <= 300 THEN key
                ELSE concat('sha256-', encode(sha256(convert_to(key, 'UTF8')), 'hex')) END;

-- Reads the documents with these keys, inserts a job for each difference from its digest, and returns the number of
-- events. If the read fails for some keys, the function bisects the keys to find them. The caller holds the refresh
-- lock.
--
--   scan              the scan that this batch belongs to, or null for live changes
--   resend_recorded   whether a digest that was only recorded counts as different
--   is_last_try       see outbox.call_query_reader
CREATE FUNCTION outbox.send_documents(
    capture outbox.query_capture, keys text[], scan outbox.capture_scan, resend_recorded boolean, is_last_try boolean
) RETURNS integer
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    request CONSTANT jsonb := jsonb_build_object('keys', keys);
    timed_out CONSTANT text := 'the query times out';
    tenants jsonb;
    documents jsonb;
    failure text;
    half CONSTANT integer := cardinality(keys) / 2;
    is_recording CONSTANT boolean := scan.kind IS NOT DISTINCT FROM 'record';
    -- Whether a `created` event for all subscribers also serves the snapshot.
    is_subscribed CONSTANT boolean := scan.destination = ''
                                      OR scan.destination = ANY (outbox.subscribers(capture.name || '.created'));
    events integer;
BEGIN
    -- Even a document that cannot be read must leave its old tenant. Nothing may be read after a timeout, which a
    -- statement gets only once.
    IF cardinality(keys) = 1 AND capture.definition ->> 'tenant' IS NOT NULL THEN
        SELECT * INTO tenants, failure
          FROM outbox.call_query_reader(capture, request || '{"only_tenant": true}', is_last_try);
    END IF;
    IF failure IS NULL THEN
        SELECT * INTO documents, failure FROM outbox.call_query_reader(capture, request, is_last_try);
    END IF;
    IF failure = timed_out THEN
        UPDATE outbox.query_capture c SET retry_at = least(c.retry_at, clock_timestamp() + interval '30 s')
         WHERE c.name = capture.name;
    ELSIF failure IS NOT NULL AND half > 0 THEN
        events := outbox.send_documents(capture, keys[1:half], scan, resend_recorded, false);
        RETURN events + outbox.send_documents(capture, keys[half + 1:], scan, resend_recorded, false);
    END IF;

    WITH fresh AS (
        SELECT outbox.document_id(r.key) AS id, r.key, min(r.tenant) AS tenant, min(r.payload) AS payload,
               array_agg(r.tenant) FILTER (WHERE coalesce(r.payload, r.problem) IS NOT NULL) AS all_tenants,
               coalesce(failure, CASE WHEN r.key IS NOT NULL AND count(r.payload) + count(r.problem) > 1
                                      THEN 'the query returns this key more than once' END, min(r.problem)) AS problem
          FROM (SELECT *
                  FROM jsonb_to_recordset(coalesce(documents, tenants))
                       AS d (key text, tenant text, payload text, problem text)
                 UNION ALL
                SELECT unnest(keys), NULL, NULL, NULL) r
         GROUP BY r.key
    ),
    compared AS MATERIALIZED (
        SELECT f.*, s.tenant AS old_tenant, s.is_recorded AS was_recorded, s.place, a.*, b.*,
               CASE WHEN b.is_sent THEN n.digest
                    WHEN b.is_new THEN NULL
                    WHEN f.problem IS NOT NULL AND (a.is_doubtful OR scan.kind = 'snapshot') THEN ''
                    ELSE s.digest END AS digest,
               CASE WHEN failure = timed_out THEN coalesce(s.timeouts, 0) + 1 END AS timeouts,
               coalesce(f.problem, s.problem) IS NOT NULL AS has_or_had_problem
          FROM fresh f
         CROSS JOIN LATERAL (SELECT sha256(convert_to(f.payload, 'UTF8')) OFFSET 0) n (digest)
          LEFT JOIN LATERAL (
               SELECT d.*, d.ctid AS place
                 FROM outbox.capture_document d WHERE d.capture = capture.name AND d.id = f.id OFFSET 0) s ON true
         CROSS JOIN LATERAL (
               SELECT s.digest IS NOT NULL AND coalesce(documents, tenants) IS NOT NULL
                      AND array_position(f.all_tenants, s.tenant) IS NULL AS is_removed,
                      resend_recorded AND s.is_recorded IS TRUE AS is_doubtful,
                      f.problem IS NULL AND n.digest IS NOT NULL AS is_usable) a
         CROSS JOIN LATERAL (
               SELECT s.digest IS NULL OR a.is_removed AS is_new,
                      a.is_usable AND scan.kind IS DISTINCT FROM 'prune'
                      AND (n.digest IS DISTINCT FROM s.digest OR a.is_removed OR a.is_doubtful) AS is_sent) b
    ),
    -- With a list of ids, a plan made for an empty table can read all of the capture's digests.
    forgotten AS (
        DELETE FROM outbox.capture_document d
         WHERE d.ctid = ANY (ARRAY(SELECT c.place FROM compared c WHERE c.digest IS NULL AND c.problem IS NULL))
    ),
    remembered AS (
        INSERT INTO outbox.capture_document (capture, id, key, tenant, digest, is_recorded, problem, timeouts)
        SELECT capture.name, c.id, c.key, CASE WHEN c.is_sent THEN c.tenant ELSE c.old_tenant END, c.digest,
               CASE WHEN c.is_sent THEN is_recording ELSE c.was_recorded IS TRUE END, c.problem, c.timeouts
          FROM compared c
         WHERE (c.digest IS NOT NULL OR c.problem IS NOT NULL) AND (c.is_sent OR c.has_or_had_problem)
            ON CONFLICT ON CONSTRAINT capture_document_pkey DO UPDATE
           SET tenant = excluded.tenant, digest = excluded.digest, is_recorded = excluded.is_recorded,
               problem = excluded.problem, timeouts = excluded.timeouts
    )
    INSERT INTO outbox.job (topic, entity_key, tenant, destination, priority, payload, body, content_type)
    SELECT capture.name || e.suffix, capture.name || ':' || c.id, e.tenant, e.destination,
           CASE WHEN scan.kind IS NULL THEN 1 ELSE 3 END, e.payload::json,
           CASE WHEN e.payload IS NULL THEN ''::bytea END, CASE WHEN e.payload IS NULL THEN 'application/json' END
      FROM compared c
     CROSS JOIN LATERAL (VALUES
           (1, '.deleted', c.old_tenant, NULL, NULL,
            c.is_removed AND (c.all_tenants IS NOT NULL OR NOT outbox.has_skipped_delete(capture.name, c.key))),
           (2, CASE WHEN c.is_new THEN '.created' ELSE '.updated' END, c.tenant, NULL, c.payload, c.is_sent),
           (3, '.created', c.tenant, nullif(scan.destination, ''), c.payload,
            scan.kind = 'snapshot' AND c.is_usable AND NOT (c.is_new AND is_subscribed))
           ) AS e (step, suffix, tenant, destination, payload, is_due)
     WHERE e.is_due AND NOT is_recording
     ORDER BY c.id, e.step;
    GET DIAGNOSTICS events = ROW_COUNT;
    RETURN events;
END
$$;

-- Reads the document with the fewest timeouts again, and returns the number of events. Another timeout postpones all of
-- the capture's retries, so that slow documents rarely delay the others, however many there are.
CREATE FUNCTION outbox.retry_document(own outbox.query_capture) RETURNS integer
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    keys CONSTANT text[] := ARRAY(SELECT d.key
                                    FROM outbox.capture_document d
                                   WHERE d.capture = own.name AND d.problem IS NOT NULL AND d.timeouts > 0
                                   ORDER BY d.timeouts
                                   LIMIT 1);
    events CONSTANT integer := outbox.send_documents(own, keys, NULL, false, true);
    pause CONSTANT interval := CASE WHEN outbox.has_timed_out() THEN '30 s' ELSE '0' END;
BEGIN
    UPDATE outbox.query_capture c
       SET retry_at = (SELECT clock_timestamp() + pause * 2 ^ least(d.timeouts - 1, 10)
                         FROM outbox.capture_document d
                        WHERE d.capture = own.name AND d.problem IS NOT NULL AND d.timeouts > 0
                        ORDER BY d.timeouts
                        LIMIT 1)
     WHERE c.name = own.name;
    RETURN events;
END
$$;

-- Takes the refresh lock without waiting, and handles the migrations since the last batch. Returns the capture's row, or
-- null if the capture is locked or unknown, or a migration is in progress.
CREATE FUNCTION outbox.begin_capture_batch(name text) RETURNS outbox.query_capture
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    capture outbox.query_capture;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'a query capture must be refreshed at the isolation level READ COMMITTED'
            USING ERRCODE = 'invalid_transaction_state';
    END IF;
    -- If a crash undid the digest of a delivered job, a change back to the earlier document would never be sent.
    IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
    SELECT * INTO capture
      FROM outbox.query_capture c
     WHERE c.name = begin_capture_batch.name AND c.removed_at IS NULL
       FOR UPDATE SKIP LOCKED;
    BEGIN
        RETURN outbox.follow_migrations(capture);
    EXCEPTION WHEN lock_not_available THEN
        RETURN NULL;
    END;
END
$$;

-- Cleans up after a batch, and returns the size of the next one, which doubles after a success and halves after a
-- timeout. `state` is the SQLSTATE of a failure, and `attempted` is the number of notes or keys that the batch had.
CREATE FUNCTION outbox.end_capture_batch(state text, batch_size integer, attempted integer) RETURNS integer
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    prepared text;
BEGIN
    -- A reader's PREPARE survives a rollback, and could take the name of one of the replica's prepared statements.
    FOR prepared IN SELECT s.name FROM pg_prepared_statements s WHERE s.from_sql AND s.prepare_time >= now() LOOP
        EXECUTE format('DEALLOCATE %I', prepared);
    END LOOP;
    IF state = '57014' AND NOT outbox.has_timed_out() THEN
        RAISE query_canceled USING MESSAGE = 'canceling statement due to user request';
    END IF;
    RETURN CASE WHEN state IS NULL THEN least(batch_size * 2, 500)
                WHEN state = '57014' THEN greatest(least(batch_size, attempted) / 2, 1) ELSE batch_size END;
END
$$;

-- Returns the work that replicas can do now: a row for each capture that has notes or a due retry, and one for each
-- capture with a scan that can advance. The times are those of that work's first and latest consecutive failure.
--
-- locks   none.
-- index   capture_note_age, and job_due while a scan is running.
CREATE FUNCTION outbox.capture_work()
    RETURNS TABLE (name text, is_scan boolean, error_since timestamptz, failed_at timestamptz)
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
    RETURN QUERY
    SELECT c.name, false, c.error_since, c.failed_at
      FROM outbox.query_capture c
      LEFT JOIN LATERAL (
           SELECT o.noted_at FROM outbox.capture_note o WHERE o.capture = c.name ORDER BY o.noted_at DESC LIMIT 1) n
        ON true
     WHERE c.removed_at IS NULL AND (n.noted_at IS NOT NULL OR c.retry_at <= now())
     UNION ALL
    SELECT c.name, true, s.error_since, s.failed_at
      FROM outbox.query_capture c
     CROSS JOIN LATERAL (
           SELECT o.error_since, o.failed_at
             FROM outbox.running_capture_scans(c) r
             JOIN outbox.capture_scan o ON (o.capture, o.kind, o.destination) = (c.name, r.kind, r.destination)
            WHERE r.room > 0
            ORDER BY o.failed_at NULLS FIRST
            LIMIT 1) s
     WHERE c.name = ANY (ARRAY(SELECT o.capture FROM outbox.capture_scan o WHERE o.finished_at IS NULL))
       AND c.removed_at IS NULL;
END
$$;

-- Handles one batch of notes, or a retry. Commit after each call. The caller's statement_timeout limits the query.
-- `jobs` counts events before their fan-out, and `outcome` is:
--
--   done     The batch was handled, and more notes may be waiting.
--   idle     No note was waiting.
--   busy     Another session has the refresh lock, or the capture does not exist.
--   failed   The notes were kept, and outbox.query_capture has the error.
--
-- locks   the capture's row, without waiting; ACCESS SHARE on the application's tables during each read.
-- index   capture_note_age, from both ends: a large backlog does not delay new changes, and no note starves.
CREATE FUNCTION outbox.refresh_capture(name text, OUT outcome text, OUT jobs integer)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    own CONSTANT outbox.query_capture := outbox.begin_capture_batch(name);
    taken record;
    followed record;
    keys text[];
    attempted integer;
    failure text;
    state text;
    next_size integer;
BEGIN
    jobs := 0;
    IF own.name IS NULL THEN
        outcome := 'busy';
        RETURN;
    END IF;
    BEGIN
        -- A retry takes its turn like a note from the time when it became due.
        IF own.retry_at <= least(now(), (SELECT o.noted_at FROM outbox.capture_note o WHERE o.capture = name
                                          ORDER BY o.noted_at LIMIT 1)) THEN
            jobs := outbox.retry_document(own);
        ELSE
            WITH note AS (
                DELETE FROM outbox.capture_note n
                 WHERE n.ctid = ANY (ARRAY(
                           (SELECT o.ctid FROM outbox.capture_note o WHERE o.capture = name
                             ORDER BY o.noted_at LIMIT (own.batch_size + 1) / 2)
                            UNION
                           (SELECT o.ctid FROM outbox.capture_note o WHERE o.capture = name
                             ORDER BY o.noted_at DESC LIMIT own.batch_size / 2)))
                RETURNING n.*
            )
            SELECT count(*) AS notes, min(n.noted_at) AS oldest_at,
                   jsonb_agg(jsonb_build_array(n.source, n.column_name, n.value))
                       FILTER (WHERE l.source IS NOT NULL AND n.skipped IS NULL) AS changes,
                   array_agg(n.value) FILTER (WHERE n.source = '' AND n.skipped IS NULL) AS keys,
                   array_agg(ROW(n.*)::outbox.capture_note) FILTER (WHERE n.skipped IS NOT NULL) AS skipped,
                   bool_or(l.source IS NULL AND n.source IS DISTINCT FROM '') AS needs_comparison
              INTO taken
              FROM note n
              LEFT JOIN (SELECT DISTINCT k.source, k.column_name FROM outbox.query_links(own.definition) k) l
             USING (source, column_name);
            attempted := taken.notes;
            IF attempted = 0 THEN
                outcome := 'idle';
                RETURN;
            ELSIF taken.skipped IS NOT NULL THEN
                PERFORM outbox.handle_skipped_notes(own, taken.skipped);
            END IF;

            -- A comparison also stands in for links that cannot be followed, as when a row affects too many documents.
            followed := outbox.call_query_reader(own, jsonb_build_object('notes', coalesce(taken.changes, '[]')),
                                                 own.batch_size = 1);
            IF taken.needs_comparison OR followed.problem IS NOT NULL THEN
                PERFORM outbox.request_comparison(name, 'compare');
                PERFORM outbox.request_comparison(name, 'prune') WHERE own.is_held;
            END IF;
            keys := ARRAY(SELECT k.key
                            FROM unnest(ARRAY(SELECT jsonb_array_elements_text(followed.result)) || taken.keys)
                                 WITH ORDINALITY k (key, place)
                           GROUP BY k.key
                           ORDER BY min(k.place));
            INSERT INTO outbox.capture_note (capture, source, value, noted_at)
            SELECT name, '', unnest(keys[own.batch_size + 1:]), taken.oldest_at;
            attempted := greatest(attempted, cardinality(keys));
            -- The first scan may have recorded the change that an older note stands for.
            jobs := outbox.send_documents(own, keys[1:own.batch_size], NULL,
                                          taken.oldest_at <= own.recorded_until IS TRUE, own.batch_size = 1);
        END IF;
        PERFORM outbox.check_no_migration(own);
        outcome := 'done';
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        SELECT 'failed', 0, SQLERRM, SQLSTATE INTO outcome, jobs, failure, state;
    END;
    next_size := outbox.end_capture_batch(state, own.batch_size, attempted);
    IF next_size <> own.batch_size OR coalesce(failure, own.error) IS NOT NULL THEN
        UPDATE outbox.query_capture c
           SET batch_size = next_size, error = failure, error_state = state,
               failed_at = CASE WHEN failure IS NOT NULL THEN clock_timestamp() END,
               error_since = CASE WHEN failure IS NOT NULL THEN coalesce(c.error_since, now()) END
         WHERE c.name = own.name;
    END IF;
END
$$;
