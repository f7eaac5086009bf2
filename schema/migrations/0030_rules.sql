-- One constraint calls a function that checks every rule for a job's state. Each rule keeps its name and its error.
--
-- why:          PostgreSQL parses every CHECK of a table for each statement, but a function only once for each session.
--               Parsing took a fifth of the time of a claim or a settle of a few jobs
-- locks:        ACCESS EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- squawk-ignore-file ban-drop-constraint

-- Returns true, or raises check_violation with the name of the first broken rule. As in a CHECK, NULL breaks no rule.
-- It takes columns and not the row, since PostgreSQL would copy the row together with its payload.
CREATE FUNCTION outbox.check_job(
    status text, holds_lane boolean, attempts integer, claims integer, run_at timestamptz, locked_until timestamptz,
    finished_at timestamptz, locked_by text, priority smallint, max_attempts integer, created_at timestamptz,
    scheduled_at timestamptz, destination text, entity_key text, payloads integer
) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    broken text := CASE
        WHEN attempts NOT BETWEEN 0 AND claims
            THEN 'job_attempts_within_claims'
        WHEN status = 'blocked' AND entity_key IS NULL
            THEN 'job_blocked_has_an_entity'
        WHEN (status IN ('done', 'dead', 'discarded')) <> (finished_at IS NOT NULL)
            THEN 'job_finished_has_a_time'
        WHEN CASE WHEN status IN ('done', 'discarded') THEN holds_lane
                  WHEN status = 'dead' THEN holds_lane AND entity_key IS NULL
                  ELSE NOT holds_lane END
            THEN 'job_holds_lane_until_finished'
        WHEN max_attempts NOT BETWEEN 1 AND 1000
            THEN 'job_max_attempts_is_1_to_1000'
        WHEN claims = 0 AND payloads <> 1
            THEN 'job_needs_exactly_one_of_payload_and_body'
        WHEN priority NOT BETWEEN 0 AND 3
            THEN 'job_priority_is_0_to_3'
        WHEN (status = 'running') <> (locked_until IS NOT NULL)
             OR CASE status WHEN 'running' THEN locked_by IS NULL
                            WHEN 'done' THEN octet_length(locked_by) <> 3
                            ELSE locked_by IS NOT NULL END
            THEN 'job_running_has_a_lease'
        WHEN status = 'running' AND claims = 0
            THEN 'job_running_was_claimed'
        WHEN status NOT IN ('pending', 'running', 'blocked', 'done', 'dead', 'discarded', 'unrouted')
            THEN 'job_status_is_known'
        WHEN NOT (isfinite(created_at) AND isfinite(scheduled_at) AND isfinite(run_at) AND isfinite(locked_until)
                  AND isfinite(finished_at))
            THEN 'job_times_are_finite'
        WHEN CASE WHEN destination IS NULL THEN status NOT IN ('unrouted', 'discarded') ELSE status = 'unrouted' END
            THEN 'job_without_destination_is_unrouted'
    END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE EXCEPTION 'new row for relation "job" violates check constraint "%"', broken
            USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = broken;
    END IF;
    RETURN true;
END
$$;

-- Every role that writes a job runs the function, which reads nothing but its arguments. The two roles keep working if
-- an administrator revokes all functions from PUBLIC.
GRANT EXECUTE ON FUNCTION outbox.check_job TO PUBLIC, outbox_producer, outbox_relay;

ALTER TABLE outbox.job
    DROP CONSTRAINT job_attempts_within_claims,
    DROP CONSTRAINT job_blocked_has_an_entity,
    DROP CONSTRAINT job_finished_has_a_time,
    DROP CONSTRAINT job_holds_lane_until_finished,
    DROP CONSTRAINT job_max_attempts_is_1_to_1000,
    DROP CONSTRAINT job_needs_exactly_one_of_payload_and_body,
    DROP CONSTRAINT job_priority_is_0_to_3,
    DROP CONSTRAINT job_running_has_a_lease,
    DROP CONSTRAINT job_running_was_claimed,
    DROP CONSTRAINT job_status_is_known,
    DROP CONSTRAINT job_times_are_finite,
    DROP CONSTRAINT job_without_destination_is_unrouted,
    ADD CONSTRAINT job_is_valid CHECK (outbox.check_job(
        status, holds_lane, attempts, claims, run_at, locked_until, finished_at, locked_by, priority, max_attempts,
        created_at, scheduled_at, destination, entity_key, num_nonnulls(payload, body))) NOT VALID;
