-- Strict mode: checks for producer mistakes in development and test databases. See docs/produce/strict-mode.md.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- The mode is on only if outbox.current_strict_mode has a row and outbox.job has the trigger job_strict_mode. Without
-- the trigger, an INSERT costs nothing extra. A schema-only dump contains the trigger but not the row, so loading such
-- a dump never turns the mode on.

-- The name must sort before `job`. The trigger depends on this table, and `pg_restore --clean` drops tables in reverse
-- order of their names, from a dump that may not contain the trigger.
CREATE TABLE outbox.current_strict_mode (
    latest boolean NOT NULL DEFAULT true,
    mode   text    NOT NULL,
    CONSTRAINT current_strict_mode_pkey PRIMARY KEY (latest),
    CONSTRAINT current_strict_mode_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.current_strict_mode IS 'Has a row while strict mode is on; see outbox.set_strict_mode.';

-- Inserting a row queues a check for the commit. A deferred trigger on outbox.job itself would fire for every row, and
-- would block a TRUNCATE of that table while it is pending.
CREATE TABLE outbox.strict_commit (
    id    uuid NOT NULL DEFAULT gen_random_uuid(),
    topic text, -- NULL for a probe; see outbox.strict_check_commit
    CONSTRAINT strict_commit_pkey PRIMARY KEY (id)
);

COMMENT ON TABLE outbox.strict_commit IS 'Always empty. Its deferred trigger runs the commit check of strict mode.';

-- Sets the mode to error, warn or off, and returns it. Setting the current mode again locks nothing, so parallel test
-- workers can all call this function. The DDL is dynamic, so that the migration does not appear to lock outbox.job.
CREATE FUNCTION outbox.set_strict_mode(mode text) RETURNS text
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    job regclass := 'outbox.job';
    enabled "char" := (SELECT t.tgenabled FROM pg_trigger t WHERE t.tgrelid = job AND t.tgname = 'job_strict_mode');
BEGIN
    IF (mode IN ('error', 'warn', 'off')) IS NOT TRUE THEN
        RAISE EXCEPTION 'invalid strict mode %: use ''error'', ''warn'' or ''off''', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF mode = 'off' THEN
        IF enabled IS NOT NULL THEN
            EXECUTE format('DROP TRIGGER IF EXISTS job_strict_mode ON %s', job);
        END IF;
        DELETE FROM outbox.current_strict_mode s WHERE s.latest;
        RETURN mode;
    END IF;
    IF enabled IS DISTINCT FROM 'O' THEN
        -- The WHEN clause keeps the trigger from firing in a database that was loaded from a schema-only dump. A
        -- statement trigger would keep memory for each savepoint until the commit.
        EXECUTE format('CREATE OR REPLACE TRIGGER job_strict_mode AFTER INSERT ON %s '
                       'FOR EACH ROW WHEN (pg_relation_size(''outbox.current_strict_mode'') > 0) '
                       'EXECUTE FUNCTION outbox.strict_check_insert()', job);
    END IF;
    IF NOT EXISTS (SELECT FROM outbox.current_strict_mode s WHERE s.mode = set_strict_mode.mode) THEN
        INSERT INTO outbox.current_strict_mode (mode) VALUES (set_strict_mode.mode)
            ON CONFLICT (latest) DO UPDATE SET mode = excluded.mode;
    END IF;
    RETURN mode;
END
$$;

COMMENT ON FUNCTION outbox.set_strict_mode IS 'Checks producers for mistakes: error, warn or off. Not for production.';

-- Returns the mode for this transaction, or NULL if the mode is off or the transaction has opted out.
CREATE FUNCTION outbox.strict_level() RETURNS text
    LANGUAGE sql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
    SELECT s.mode FROM outbox.current_strict_mode s
     WHERE nullif(current_setting('outbox.skip_strict_mode', true), '')::boolean IS NOT TRUE
$$;

-- Returns whether this transaction has written to an application table. Every table counts except the catalogs, this
-- file's tables, and the tables that inserting a job or timer writes to. A table without a visible row in pg_class counts
-- too: it was just dropped, or is newer than the snapshot.
CREATE FUNCTION outbox.strict_has_written() RETURNS boolean
    LANGUAGE sql
    SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (
        SELECT
          FROM pg_locks l
         WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
           AND l.relation <> ALL (ARRAY['outbox.job', 'outbox.expiry', 'outbox.routing_failure', 'outbox.timer',
                                        'outbox.order_check', 'outbox.renumbering', 'outbox.current_strict_mode',
                                        'outbox.strict_commit']::regclass[])
           AND NOT EXISTS (SELECT
                             FROM pg_class c
                            WHERE c.oid = l.relation
                              AND (c.relkind NOT IN ('r', 'p', 'f', 'm') OR c.relnamespace = 'pg_catalog'::regnamespace)))
$$;

-- Raises the error or warning for a rule. The message contains the fix, because many clients do not show hints.
CREATE FUNCTION outbox.strict_report(rule text, topic text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    message text := format('outbox strict mode (%s): ', rule) || format(CASE rule
        WHEN 'job_without_write' THEN
            'the transaction that inserted a "%s" job wrote to no application table. Insert the job in the same '
            'transaction as your change, using that transaction''s connection and not the pool. If the job is meant '
            'to be sent even if nothing changed, run SET LOCAL outbox.skip_strict_mode = on in its transaction.'
        WHEN 'payload_encoded_twice' THEN
            'the payload of a "%s" job is a JSON string that contains a JSON object or array. Your database library '
            'already encodes the value, so pass the object itself, or cast the parameter with ::text::json.'
    END, topic);
BEGIN
    IF outbox.strict_level() = 'error' THEN
        RAISE EXCEPTION USING MESSAGE = message, ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job',
                              CONSTRAINT = rule;
    END IF;
    RAISE WARNING USING MESSAGE = message, SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = rule;
END
$$;

-- Queues an event for the trigger strict_check_commit, which fires even though the row is deleted. A NULL topic queues
-- a probe. The row is found by its ctid, because any other scan would cause conflicts in SERIALIZABLE transactions.
CREATE FUNCTION outbox.strict_queue(topic text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
AS $$
DECLARE
    queued tid;
BEGIN
    IF topic IS NOT NULL THEN
        SET CONSTRAINTS outbox.strict_check_commit DEFERRED;
    END IF;
    INSERT INTO outbox.strict_commit (topic) VALUES (strict_queue.topic) RETURNING ctid INTO queued;
    DELETE FROM outbox.strict_commit c WHERE c.ctid = queued;
END
$$;

-- Checks a new job. The relay's own jobs are recognized by the function that inserts them, because a single-login
-- installation has only one role. Restored and copied jobs are older than the transaction.
CREATE FUNCTION outbox.strict_check_insert() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    callers text;
    is_encoded boolean;
BEGIN
    -- One check at commit is enough for a transaction, so later jobs matter only if their payload is a string.
    IF NEW.created_at < now() OR (current_setting('outbox.strict_queued', true) = 'on'
                                  AND json_typeof(NEW.payload) IS DISTINCT FROM 'string') THEN
        RETURN NULL;
    END IF;
    -- Only names are matched, because the rest of the text depends on lc_messages. SQL functions appear unqualified.
    GET DIAGNOSTICS callers = PG_CONTEXT;
    IF callers ~ ('outbox[.](route|write_event|fire_timers|copy_jobs|capture_snapshot|send_documents)[(]'
                  '|outbox_capture[.]write[(]|[[:<:]](route_unrouted|copy_missing_jobs|move_jobs)[[:>:]]')
       OR outbox.strict_level() IS NULL THEN
        RETURN NULL;
    END IF;

    -- A statement with many such jobs gets one warning.
    IF json_typeof(NEW.payload) = 'string'
       AND current_setting('outbox.strict_warned_at', true) IS DISTINCT FROM statement_timestamp()::text THEN
        BEGIN
            is_encoded := json_typeof((NEW.payload #>> '{}')::json) IN ('object', 'array');
        EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
            is_encoded := false; -- The string is ordinary text.
        END;
        IF is_encoded THEN
            PERFORM outbox.strict_report('payload_encoded_twice', NEW.topic);
            PERFORM set_config('outbox.strict_warned_at', statement_timestamp()::text, true);
        END IF;
    END IF;

    IF current_setting('outbox.strict_queued', true) IS DISTINCT FROM 'on' THEN
        PERFORM set_config('outbox.strict_queued', 'on', true), outbox.strict_queue(NEW.topic);
    END IF;
    RETURN NULL;
END
$$;

-- Checks at commit that the transaction has written something other than jobs.
--
-- SET CONSTRAINTS ALL IMMEDIATE also fires this trigger, although the write may still follow, or the transaction may be
-- rolled back, as in Django's TestCase. The function detects that case with a probe: a second event, which fires
-- immediately only if the trigger is no longer deferred. It then queues the check again.
CREATE FUNCTION outbox.strict_check_commit() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NEW.topic IS NULL THEN
        PERFORM set_config('outbox.strict_probe', 'fired', true);
    ELSIF outbox.strict_level() IS NOT NULL AND NOT outbox.strict_has_written() THEN
        PERFORM set_config('outbox.strict_probe', '', true);
        PERFORM outbox.strict_queue(NULL);
        IF current_setting('outbox.strict_probe') = 'fired' THEN
            PERFORM outbox.strict_queue(NEW.topic);
        ELSE
            PERFORM outbox.strict_report('job_without_write', NEW.topic);
        END IF;
    END IF;
    RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER strict_check_commit AFTER INSERT ON outbox.strict_commit
    INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION outbox.strict_check_commit();
