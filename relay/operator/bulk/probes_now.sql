-- Makes the scheduled probes of the given endpoints due immediately, and writes audit log entries. A probe is a request
-- that tests whether a failing endpoint has recovered. This statement is the operator's counterpart of
-- endpoint_probe_now.sql, which serves tenants. Returns the endpoints that were skipped because their row is locked.
--
-- locks   the endpoint rows, SKIP LOCKED, because an application may hold such a lock for a long time. The transaction
--         locks no job.
-- index   endpoint_pkey.
WITH planned AS MATERIALIZED (
    SELECT e.name
      FROM outbox.endpoint e
     WHERE e.name = ANY (%(names)s::text[]) AND (e.probe_at > now()) IS TRUE
),
locked AS MATERIALIZED (
    SELECT e.name
      FROM outbox.endpoint e
     WHERE e.name = ANY (ARRAY(SELECT p.name FROM planned p))
       FOR UPDATE SKIP LOCKED
),
moved AS (
    UPDATE outbox.endpoint e
       SET probe_at = NULL, changed = true
     WHERE e.name = ANY (ARRAY(SELECT l.name FROM locked l))
    RETURNING e.name, e.tenant
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'endpoint retry', m.name,
           jsonb_strip_nulls(jsonb_build_object('tenant', m.tenant, 'why', %(why)s::text))
      FROM moved m
)
SELECT p.name FROM planned p WHERE p.name NOT IN (SELECT l.name FROM locked l)
