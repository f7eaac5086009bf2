-- Scans of all documents of a query capture. Each batch is a refresh of listed keys, under the refresh lock.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
--   compare    Sends the documents that are new, changed or gone.
--   snapshot   Does the same, and also sends every document to a destination or to all subscribers.
--   record     Stores digests and sends nothing. A capture with a tenant runs this scan before any other.
--   prune      Sends only deletes. It runs if a held comparison also stands for changes to rows, as after a TRUNCATE.
--
-- A scan visits the documents that have a digest, and then the keys that have none. Recording visits only the second
-- group, because replacing a digest without a job would lose an event. Pruning visits only the first.

-- A running scan, or the last finished one.
CREATE TABLE outbox.capture_scan (
    capture      text        NOT NULL,
    kind         text        NOT NULL,
    destination  text        NOT NULL DEFAULT '',     -- '' for all subscribers
    -- {"id"} is the last digest visited. After the digests, {"listed"} is the position of outbox.list_query_keys.
    progress     jsonb       NOT NULL DEFAULT '{}',
    examined     bigint      NOT NULL DEFAULT 0,      -- keys read
    sent         bigint      NOT NULL DEFAULT 0,      -- events queued
    batch_size   integer     NOT NULL DEFAULT 500,
    max_backlog  integer     NOT NULL DEFAULT 2000,   -- the limit of waiting jobs per receiver
    must_repeat  boolean     NOT NULL DEFAULT false,  -- whether another comparison was requested after this one began
    started_at   timestamptz NOT NULL DEFAULT now(),
    stepped_at   timestamptz NOT NULL DEFAULT now(),
    finished_at  timestamptz,
    -- As in outbox.query_capture.
    error        text,
    error_since  timestamptz,
    failed_at    timestamptz,
    error_state  text,
    CONSTRAINT capture_scan_pkey PRIMARY KEY (capture, kind, destination)
);

COMMENT ON TABLE outbox.capture_scan IS 'The progress of the comparisons and snapshots of query captures.';

-- Ensures that a whole comparison runs after now. A running comparison finishes first, so that frequent requests cannot
-- keep it from reaching the last documents. `kind` is 'compare' or 'prune'. The caller holds the refresh lock.
CREATE FUNCTION outbox.request_comparison(name text, kind text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
    DELETE FROM outbox.capture_scan s WHERE s.capture = name AND s.kind = kind AND s.finished_at IS NOT NULL;
    INSERT INTO outbox.capture_scan AS s (capture, kind) VALUES (name, kind)
        ON CONFLICT ON CONSTRAINT capture_scan_pkey DO UPDATE SET must_repeat = s.progress <> '{}';
END
$$;

CREATE FUNCTION outbox.is_comparing(name text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM outbox.capture_scan s
                    WHERE s.capture = name AND s.kind = 'compare' AND s.finished_at IS NULL);
END
$$;

-- Starts a scan of the kind 'compare' or 'snapshot', which replicas then run. A running snapshot continues instead, and
-- the result is then false. `to_all` is the operator's consent to send a changed query's documents to customers.
--
-- locks   the capture's row, so it waits for a running batch.
CREATE FUNCTION outbox.start_capture_scan(
    name text, kind text, destination text DEFAULT NULL, to_all boolean DEFAULT false, max_backlog integer DEFAULT NULL
) RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    own outbox.query_capture;
    is_started boolean := true;
BEGIN
    destination := coalesce(destination, '');
    SELECT * INTO own FROM outbox.query_capture c WHERE c.name = name AND c.removed_at IS NULL FOR UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'there is no query capture "%"', name
            USING ERRCODE = 'undefined_object', HINT = '`relay capture` lists the captures.';
    ELSIF (kind = 'snapshot' OR kind = 'compare' AND destination = '') IS NOT TRUE OR max_backlog < 1 THEN
        RAISE EXCEPTION 'a scan is a snapshot or a comparison for all subscribers, and its backlog is at least 1'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF own.is_held AND to_all IS NOT TRUE THEN
        RAISE EXCEPTION 'the query of "%" has changed, so customers could get an event for every document', name
            USING ERRCODE = 'object_not_in_prerequisite_state',
                  HINT = 'To send those events, run `relay capture compare` with --all.';
    END IF;
    UPDATE outbox.query_capture c SET is_held = false WHERE c.name = name AND c.is_held;
    DELETE FROM outbox.capture_scan s WHERE s.capture = name AND s.kind = 'prune';
    IF kind = 'compare' THEN
        PERFORM outbox.request_comparison(name, kind);
    ELSE
        DELETE FROM outbox.capture_scan s
         WHERE (s.capture, s.kind, s.destination) = (name, kind, destination) AND s.finished_at IS NOT NULL;
        INSERT INTO outbox.capture_scan (capture, kind, destination) VALUES (name, kind, destination)
            ON CONFLICT DO NOTHING;
        is_started := FOUND;
    END IF;
    UPDATE outbox.capture_scan s SET max_backlog = coalesce(max_backlog, s.max_backlog)
     WHERE (s.capture, s.kind, s.destination) = (name, kind, destination);
    RETURN is_started;
END
$$;

-- Cancels a running snapshot, and returns whether there was one. A comparison cannot be canceled, because it may stand
-- for changes whose notes are gone.
CREATE FUNCTION outbox.cancel_capture_snapshot(name text, destination text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
    DELETE FROM outbox.capture_scan s
     WHERE (s.capture, s.kind, s.destination) = (name, 'snapshot', coalesce(destination, '')) AND s.finished_at IS NULL;
    RETURN FOUND;
END
$$;

-- Returns a capture's running scans, and the number of keys that each has `room` for now. Without room, `waits_for` is
-- the receiver whose backlog is full, '' if there is no receiver, or null if the scan is held or waits for the first
-- scan.
--
-- A snapshot keeps pace with its slowest receiver. A comparison keeps pace with the fastest, because it stands for real
-- changes: a receiver that is behind collects a job per changed document, as it does for live changes.
CREATE FUNCTION outbox.running_capture_scans(own outbox.query_capture)
    RETURNS TABLE (kind text, destination text, room integer, waits_for text)
    LANGUAGE plpgsql STABLE ROWS 2
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    scan outbox.capture_scan;
    backlog record;
    is_recording boolean := false;
BEGIN
    FOR scan IN
        SELECT * FROM outbox.capture_scan s WHERE s.capture = own.name AND s.finished_at IS NULL
         ORDER BY s.kind <> 'record'
    LOOP
        SELECT scan.kind, scan.destination, 0, NULL INTO kind, destination, room, waits_for;
        IF kind = 'record' THEN
            room := scan.batch_size;
            is_recording := true;
        ELSIF NOT is_recording AND (kind = 'prune' OR NOT own.is_held) THEN
            SELECT * INTO backlog
              FROM outbox.capture_backlog(ARRAY[own.name || '.created', own.name || '.updated', own.name || '.deleted'],
                                          own.definition ->> 'tenant' IS NOT NULL, nullif(destination, ''), 3,
                                          scan.max_backlog) b
             ORDER BY CASE WHEN kind = 'snapshot' THEN -b.waiting ELSE b.waiting END, b.receiver
             LIMIT 1;
            IF scan.max_backlog - backlog.waiting >= least(scan.batch_size, (scan.max_backlog + 1) / 2) THEN
                room := least(scan.batch_size, scan.max_backlog - backlog.waiting);
            ELSE
                waits_for := coalesce(backlog.receiver, '');
            END IF;
        END IF;
        RETURN NEXT;
    END LOOP;
END
$$;

-- Runs one batch of one of a capture's scans. The results are those of outbox.refresh_capture, except that 'idle' means
-- that no scan is running, and 'blocked' that every running scan is held or waits for a receiver.
--
-- locks   as outbox.refresh_capture.
-- index   capture_document_pkey, and the application's index on the key.
CREATE FUNCTION outbox.scan_capture(name text, OUT outcome text, OUT jobs integer)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    own CONSTANT outbox.query_capture := outbox.begin_capture_batch(name);
    turn record;
    scan outbox.capture_scan;
    listed record;
    keys text[];
    -- Null once the scan has finished.
    next_progress jsonb;
    failure text;
    state text;
    next_size integer;
BEGIN
    jobs := 0;
    SELECT s AS scan, r.room INTO turn
      FROM outbox.running_capture_scans(own) r
      JOIN outbox.capture_scan s ON (s.capture, s.kind, s.destination) = (own.name, r.kind, r.destination)
     ORDER BY r.room = 0, s.stepped_at
     LIMIT 1;
    IF (turn.room > 0) IS NOT TRUE THEN
        outcome := CASE WHEN own.name IS NULL THEN 'busy' WHEN FOUND THEN 'blocked' ELSE 'idle' END;
        RETURN;
    END IF;
    scan := turn.scan;
    BEGIN
        IF scan.kind <> 'record' AND NOT scan.progress ? 'listed' THEN
            SELECT array_agg(d.key), CASE WHEN count(*) = turn.room THEN jsonb_build_object('id', max(d.id))
                                          WHEN scan.kind <> 'prune' THEN '{"listed": null}' END
              INTO keys, next_progress
              FROM (SELECT o.id, o.key
                      FROM outbox.capture_document o
                     WHERE o.capture = name AND o.id >= coalesce(scan.progress ->> 'id', '')
                       AND o.id IS DISTINCT FROM scan.progress ->> 'id'
                     ORDER BY o.id
                     LIMIT turn.room) d;
        ELSE
            listed := outbox.call_query_reader(
                own, jsonb_build_object('previous', scan.progress -> 'listed', 'limit', turn.room), false);
            IF listed.problem IS NOT NULL THEN
                RAISE EXCEPTION 'the keys cannot be listed: %', listed.problem;
            ELSIF listed.result ->> 'after' IS NOT NULL THEN
                next_progress := jsonb_build_object('listed', listed.result - 'keys');
            END IF;
            -- The null key comes last.
            keys := ARRAY(SELECT k.key
                            FROM jsonb_array_elements_text(CASE WHEN next_progress IS NULL THEN '[null]'
                                                                ELSE listed.result -> 'keys' END) AS k (key)
                           WHERE NOT EXISTS (SELECT
                                               FROM outbox.capture_document d
                                              WHERE d.capture = name AND d.id = outbox.document_id(k.key)
                                                -- A skipped insert may have added an empty digest since the first pass.
                                                AND (d.digest <> '' OR d.problem IS NOT NULL) OFFSET 0));
        END IF;
        IF keys <> '{}' THEN
            jobs := outbox.send_documents(own, keys, scan, false, scan.batch_size = 1);
        END IF;
        UPDATE outbox.capture_scan s
           SET progress = coalesce(next_progress, '{}'), sent = s.sent + jobs,
               examined = s.examined + coalesce(cardinality(array_remove(keys, NULL)), 0),
               finished_at = CASE WHEN next_progress IS NULL THEN now() END
         WHERE (s.capture, s.kind, s.destination) = (scan.capture, scan.kind, scan.destination);
        IF next_progress IS NULL AND scan.must_repeat THEN
            PERFORM outbox.request_comparison(name, scan.kind);
        ELSIF next_progress IS NULL AND scan.kind = 'record' THEN
            UPDATE outbox.query_capture c SET recorded_until = clock_timestamp() WHERE c.name = own.name;
        END IF;
        PERFORM outbox.check_no_migration(own);
        outcome := 'done';
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        SELECT 'failed', 0, SQLERRM, SQLSTATE INTO outcome, jobs, failure, state;
    END;
    next_size := outbox.end_capture_batch(state, scan.batch_size, cardinality(keys));
    UPDATE outbox.capture_scan s
       SET batch_size = next_size, stepped_at = clock_timestamp(), error = failure, error_state = state,
           failed_at = CASE WHEN failure IS NOT NULL THEN clock_timestamp() END,
           error_since = CASE WHEN failure IS NOT NULL THEN coalesce(s.error_since, now()) END
     WHERE (s.capture, s.kind, s.destination) = (scan.capture, scan.kind, scan.destination);
END
$$;
