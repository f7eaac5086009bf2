-- Disables up to `limit` endpoints that have been paused for `disable_after_s`. Also deletes up to `limit` quota
-- counters (outbox.tenant_allowance) whose period has ended. Returns whether there may be more of either.
--
-- locks   the rows, SKIP LOCKED: the next call tries again.
-- index   endpoint_paused and endpoint_pkey; tenant_allowance_end and tenant_allowance_pkey.
WITH disabled AS (
    UPDATE outbox.endpoint e
       SET state = 'disabled', state_by = 'relay', state_why = 'it was paused for too long'
     WHERE e.name = ANY (ARRAY(SELECT k.name
                                 FROM outbox.endpoint k
                                WHERE k.state = 'paused'
                                  AND k.state_since < now() - %(disable_after_s)s::float8 * interval '1 s'
                                LIMIT %(limit)s
                                  FOR UPDATE SKIP LOCKED))
    RETURNING e.name, e.tenant, e.state_why
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'endpoint disable', d.name, jsonb_build_object('tenant', d.tenant, 'why', d.state_why)
      FROM disabled d
        -- The id sequence may lag behind the table (see sequences.sql). Skip the audit entry rather than fail.
        ON CONFLICT (id) DO NOTHING
),
ended AS MATERIALIZED (
    SELECT k.tenant, k.kind FROM outbox.tenant_allowance k WHERE k.ends_at < now() LIMIT %(limit)s
       FOR UPDATE SKIP LOCKED
),
deleted AS (
    DELETE FROM outbox.tenant_allowance a USING ended o WHERE a.tenant = ANY (ARRAY[o.tenant]) AND a.kind = o.kind
)
SELECT %(limit)s IN ((SELECT count(*) FROM disabled), (SELECT count(*) FROM ended)) AS more
