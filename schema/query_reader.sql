-- Runs a capture's query with the privileges of the login that applied it, although a replica starts the refresh.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- Each capture has a reader: a SECURITY DEFINER function that belongs to that login, contains the definition, and calls
-- outbox.read_query. Only the outbox's owner may call a reader, and it treats the reader as untrusted code.
--
-- A login that changed its reader to SECURITY INVOKER would gain the privileges of the outbox's owner, and could do so
-- right after any check. Readers are therefore in the schema outbox_query. A login has privileges on that schema only
-- inside the transaction that applies a capture, and the readers are verified before that transaction commits. If a role
-- has lasting access anyway, as through pg_read_all_data, the reader is locked from its check until the call has ended.

-- Returns the qualified name of a capture's reader.
CREATE FUNCTION outbox.query_reader(name text) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN 'outbox_query.read_' || outbox.query_hash(name);
END
$$;

-- Returns whether a function has a reader's signature, and cannot run code as its caller. A parameter's default could,
-- and so could the cast or domain constraint of another result type.
CREATE FUNCTION outbox.is_query_reader(function oid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET quote_all_identifiers = off
AS $$
BEGIN
    RETURN EXISTS (SELECT
                     FROM pg_proc p
                    WHERE p.oid = function AND p.prosecdef AND p.prorettype = 'jsonb'::regtype AND NOT p.proretset
                      AND p.pronargdefaults = 0 AND oidvectortypes(p.proargtypes) = 'jsonb, outbox_capture.event');
END
$$;

-- Returns whether the reader exists and runs as `login`. A restore without owners can give it to a stronger user.
CREATE FUNCTION outbox.has_query_reader(name text, login text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    reader CONSTANT name := split_part(outbox.query_reader(name), '.', 2);
BEGIN
    RETURN EXISTS (SELECT
                     FROM pg_proc p
                    WHERE p.proname = reader AND p.pronamespace = to_regnamespace('outbox_query')
                      AND outbox.is_query_reader(p.oid) AND pg_get_userbyid(p.proowner) = login
                      AND has_function_privilege(p.oid, 'EXECUTE'));
END
$$;

-- Raises an error unless the reader is usable, and keeps it from being altered until the caller rolls back.
--
-- PostgreSQL has no statement that locks a function, but a GRANT updates its row in pg_proc. That leaves a dead row, so
-- it is done only if some role could alter the reader and does not have the privileges of the outbox's owner anyway.
CREATE FUNCTION outbox.lock_query_reader(name text, login text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '250ms'
AS $$
DECLARE
    readers CONSTANT oid := to_regnamespace('outbox_query');
    is_usable boolean := outbox.has_query_reader(name, login);
BEGIN
    IF is_usable AND EXISTS (SELECT
                               FROM pg_roles r
                              WHERE pg_has_role(r.oid, to_regrole(quote_ident(login)), 'MEMBER')
                                AND has_schema_privilege(r.oid, readers, 'USAGE')
                                AND NOT pg_has_role(r.oid, current_user, 'MEMBER')) THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s(jsonb, outbox_capture.event) TO CURRENT_USER',
                       outbox.query_reader(name));
        is_usable := outbox.has_query_reader(name, login);
    END IF;
    IF NOT is_usable THEN
        RAISE EXCEPTION 'the function that runs the query is missing or no longer belongs to %; run `relay sync`',
                        quote_ident(login)
            USING ERRCODE = 'undefined_function';
    END IF;
END
$$;

CREATE FUNCTION outbox.drop_query_reader(name text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET client_min_messages = warning
AS $$
BEGIN
    EXECUTE format('DROP FUNCTION IF EXISTS %s(jsonb, outbox_capture.event) CASCADE', outbox.query_reader(name));
END
$$;

-- Drops a capture's reader, and lets `login` create another. The caller must then write the capture's definition, which
-- queues outbox.close_query_readers.
CREATE FUNCTION outbox.open_query_readers(name text, login text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    holder CONSTANT name := (SELECT pg_get_userbyid(n.nspowner) FROM pg_namespace n WHERE n.nspname = 'outbox_query');
BEGIN
    IF current_setting('session_replication_role') = 'replica' THEN
        RAISE EXCEPTION 'a query capture cannot be applied while session_replication_role is replica'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    ELSIF holder IS NULL AND has_database_privilege(current_database(), 'CREATE') THEN
        CREATE SCHEMA outbox_query;
    ELSIF holder IS DISTINCT FROM current_user THEN
        RAISE EXCEPTION 'a query capture needs the schema outbox_query, which must belong to the owner of the outbox'
            USING ERRCODE = 'insufficient_privilege',
                  HINT = format('Let an administrator run: %sCREATE SCHEMA outbox_query AUTHORIZATION %I',
                                CASE WHEN holder IS NOT NULL THEN 'DROP SCHEMA outbox_query CASCADE; ' END,
                                current_user);
    END IF;
    PERFORM outbox.drop_query_reader(name);
    EXECUTE format('GRANT USAGE, CREATE ON SCHEMA outbox_query TO %I', login);
END
$$;

-- Creates the reader as the caller. Its unused second parameter makes DROP SCHEMA outbox_capture CASCADE remove it.
CREATE FUNCTION outbox.create_query_reader(name text, definition jsonb) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    reader CONSTANT text := outbox.query_reader(name) || '(jsonb, outbox_capture.event)';
BEGIN
    EXECUTE format('CREATE FUNCTION %s RETURNS jsonb LANGUAGE sql SECURITY DEFINER '
                   'SET search_path = pg_catalog, pg_temp AS %L',
                   reader, format('SELECT outbox.read_query(%L, $1)', definition));
    -- ALTER DEFAULT PRIVILEGES may have granted it to others.
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', reader,
                   (SELECT concat_ws(', ', 'PUBLIC', string_agg(a.grantee::regrole::text, ', '))
                      FROM pg_proc p, aclexplode(p.proacl) a
                     WHERE p.oid = reader::regprocedure AND a.grantee NOT IN (0, p.proowner)));
    EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s WITH GRANT OPTION', reader,
                   (SELECT n.nspowner::regrole FROM pg_namespace n WHERE n.nspname = 'outbox_query'));
END
$$;

-- Revokes all privileges on outbox_query, and rejects any function that could run code as its caller.
CREATE FUNCTION outbox.close_query_readers() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    stranger text;
BEGIN
    PERFORM outbox.close_schema('outbox_query');
    SELECT min(p.oid::regprocedure::text) INTO stranger
      FROM pg_proc p
     WHERE p.pronamespace = to_regnamespace('outbox_query') AND NOT outbox.is_query_reader(p.oid);
    IF stranger IS NOT NULL THEN
        RAISE EXCEPTION '% is not the reader of a query capture', stranger
            USING ERRCODE = 'insufficient_privilege', HINT = 'Let the owner of the outbox drop this function.';
    END IF;
    RETURN NULL;
END
$$;

-- Calls a capture's reader with a request for outbox.read_query. The call is read-only and always rolled back, which
-- also undoes the reader's settings and releases its table locks.
--
-- If the failure may be specific to the requested rows, the function returns a `problem`. A problem names only the
-- SQLSTATE, because the message can quote a value. A timeout is a problem only if `is_last_try`. Any other failure
-- concerns the whole capture, and is raised.
CREATE FUNCTION outbox.call_query_reader(
    capture outbox.query_capture, request jsonb, is_last_try boolean, OUT result jsonb, OUT problem text
)
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    no_keys CONSTANT jsonb := '{"keys": []}';
    is_locked boolean := false;
BEGIN
    BEGIN
        PERFORM outbox.lock_query_reader(capture.name, capture.login);
        is_locked := true;
        SET LOCAL transaction_read_only = on;
        EXECUTE format('SELECT %s($1, NULL::outbox_capture.event)', outbox.query_reader(capture.name))
           INTO result USING request;
        RAISE SQLSTATE 'OBRLB';
    EXCEPTION
        WHEN SQLSTATE 'OBRLB' THEN
            NULL;
        WHEN query_canceled THEN
            IF NOT (is_last_try AND outbox.has_timed_out()) THEN
                RAISE;
            END IF;
            problem := 'the query times out';
        WHEN cardinality_violation OR data_exception OR integrity_constraint_violation OR sql_routine_exception
             OR external_routine_exception OR program_limit_exceeded OR plpgsql_error OR assert_failure
             OR SQLSTATE 'XX000' THEN
            IF request = no_keys OR NOT is_locked THEN
                RAISE;
            END IF;
            PERFORM outbox.call_query_reader(capture, no_keys, false);
            problem := 'the query fails with SQLSTATE ' || SQLSTATE;
    END;
END
$$;

-- Returns whether a canceled statement has reached its statement_timeout, as opposed to being canceled by a user.
CREATE FUNCTION outbox.has_timed_out() RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (clock_timestamp() - statement_timestamp()
            >= nullif(current_setting('statement_timeout'), '0')::interval) IS TRUE;
END
$$;

CREATE CONSTRAINT TRIGGER query_capture_close_readers AFTER INSERT OR UPDATE OF definition ON outbox.query_capture
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION outbox.close_query_readers();
