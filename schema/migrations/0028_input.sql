-- Triggers check what producers insert, in place of constraints.
--
-- why:          PostgreSQL parses every CHECK of a table for each statement that updates it. These 13 constraints took
--               0.25 ms of each claim and each settle, which never change the columns that they check. Three short ones
--               stay: no claim would start a job that broke them after an UPDATE by hand
-- locks:        ACCESS EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- Triggers of the same names replace the constraints.
-- squawk-ignore-file ban-drop-constraint

-- Refuses a row with the error of a constraint that has the trigger's name.
CREATE FUNCTION outbox.refuse() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'new row for relation "%" violates check constraint "%"', TG_TABLE_NAME, TG_NAME
        USING ERRCODE = 'check_violation', SCHEMA = TG_TABLE_SCHEMA, TABLE = TG_TABLE_NAME, CONSTRAINT = TG_NAME;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.refuse() FROM PUBLIC;

ALTER TABLE outbox.job
    DROP CONSTRAINT job_body_needs_a_content_type,
    DROP CONSTRAINT job_payload_is_at_most_1_mib,
    DROP CONSTRAINT job_topic_is_dotted_words,
    DROP CONSTRAINT job_destination_is_a_lower_case_name,
    DROP CONSTRAINT job_entity_key_is_1_to_512_bytes,
    DROP CONSTRAINT job_idempotency_key_is_visible_ascii_without_dot,
    DROP CONSTRAINT job_run_at_is_finite,
    DROP CONSTRAINT job_content_type_is_a_header_value,
    DROP CONSTRAINT job_headers_are_an_object_of_strings,
    DROP CONSTRAINT job_header_names_are_tokens,
    DROP CONSTRAINT job_header_values_are_visible_ascii,
    DROP CONSTRAINT job_headers_are_at_most_8_kib,
    DROP CONSTRAINT job_headers_leave_reserved_names_alone;

-- A restore inserts claimed jobs too, which older versions accepted.
CREATE TRIGGER job_body_needs_a_content_type BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND NEW.body IS NOT NULL AND NEW.content_type IS NULL)
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_payload_is_at_most_1_mib BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND (octet_length(NEW.payload::text) > 1048576 OR octet_length(NEW.body) > 1048576))
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_topic_is_dotted_words BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND NEW.topic !~ '^[A-Za-z0-9_][A-Za-z0-9_.:/-]{0,254}$')
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_destination_is_a_lower_case_name BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND NEW.destination !~ '^[a-z0-9][a-z0-9_-]{0,62}$')
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_entity_key_is_1_to_512_bytes BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND octet_length(NEW.entity_key) NOT BETWEEN 1 AND 512)
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_idempotency_key_is_visible_ascii_without_dot BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND (NEW.idempotency_key !~ '^[!-~]{1,255}$' OR NEW.idempotency_key ~ '[.,;"\\]'))
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_run_at_is_finite BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND NOT isfinite(NEW.run_at))
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_content_type_is_a_header_value BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND NEW.content_type !~ '^[!-~]([ -~]{0,253}[!-~])?$')
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_headers_are_an_object_of_strings BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND (jsonb_typeof(NEW.headers) <> 'object'
                                           OR NEW.headers @? 'strict $.* ? (@.type() != "string")'))
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_header_names_are_tokens BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0
          AND NEW.headers @? '$.keyvalue().key ? (!(@ like_regex "^[-!#$%&''*+.^_`|~0-9A-Za-z]{1,128}$"))')
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_header_values_are_visible_ascii BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0 AND NEW.headers @? '$.* ? (!(@ like_regex "^([!-~]([ -~\t]*[!-~])?)?$"))')
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_headers_are_at_most_8_kib BEFORE INSERT ON outbox.job
    FOR EACH ROW WHEN (NEW.claims = 0 AND octet_length(NEW.headers::text) > 8192)
    EXECUTE FUNCTION outbox.refuse();

CREATE TRIGGER job_headers_leave_reserved_names_alone BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0
          AND NEW.headers @? '$.keyvalue().key ? (@ like_regex "^(host|content-length|content-type|user-agent|idempotency-key|webhook-.*|traceparent|tracestate|relay-.*|connection|keep-alive|proxy-.*|te|trailer|transfer-encoding|upgrade|expect)$" flag "i")')
    EXECUTE FUNCTION outbox.refuse();
