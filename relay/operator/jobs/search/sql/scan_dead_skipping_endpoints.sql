-- Scans dead letters like scan_dead.sql, but skips the dead letters of endpoints, which can be very numerous. If a
-- `tenant` is selected, that tenant's endpoints are still scanned.
--
-- The CTE `skip_to` returns a name that sorts after all endpoint names (`ep.` plus hexadecimal digits), or no row if
-- there is nothing to skip. Skipping is only an optimization: the filter removes any endpoints that a collation sorts
-- elsewhere.
--
-- locks   none.
-- index   job_dead; endpoint_slot; attempt_pkey.
-- order   destination, id.
WITH skip_to AS MATERIALIZED (
    SELECT p.name
      FROM greatest(%(after_destination)s::text, 'ep.') AS here (name),
           least('ep.g', outbox.after_endpoints(here.name)) AS p (name)
     WHERE (%(after_destination)s::text < 'ep.' OR starts_with(%(after_destination)s::text, 'ep.'))
       -- Skip only forward: Danish sorts `ep.aa` after `ep.g`, and Azerbaijani sorts `eq` before `ep.`.
       AND p.name > here.name
),
before_endpoints AS (
    SELECT j.*
      FROM outbox.job j
     WHERE EXISTS (SELECT FROM skip_to) AND j.status = 'dead' AND j.destination < 'ep.'
       AND (j.destination, j.id) > (%(after_destination)s::text, %(after_id)s::bigint)
     ORDER BY j.destination, j.id
     LIMIT %(batch_size)s::integer
),
tenant_endpoint_names AS MATERIALIZED (
    SELECT e.name FROM outbox.endpoint e WHERE e.tenant = %(tenant)s::text
),
tenant_endpoints AS (
    SELECT d.*
      FROM (SELECT t.name
              FROM tenant_endpoint_names t, skip_to s, \ir prefer_index_order.sql
             WHERE t.name >= %(after_destination)s::text AND t.name < s.name
             ORDER BY t.name) e
     CROSS JOIN LATERAL (
           SELECT j.*
             FROM outbox.job j
            WHERE j.status = 'dead' AND j.destination <= e.name
              AND (j.destination, j.id)
                  > (e.name, CASE WHEN e.name = %(after_destination)s::text THEN %(after_id)s::bigint ELSE 0 END)
            ORDER BY j.destination, j.id
            LIMIT %(batch_size)s::integer
           ) d
     ORDER BY e.name, d.id
     LIMIT %(batch_size)s::integer
),
remainder AS (
    SELECT j.*
      FROM outbox.job j
     WHERE j.status = 'dead'
       AND (j.destination, j.id) > (coalesce((SELECT s.name FROM skip_to s), %(after_destination)s::text),
                                    coalesce((SELECT 0 FROM skip_to), %(after_id)s::bigint))
     ORDER BY j.destination, j.id
     LIMIT %(batch_size)s::integer
),
batch AS MATERIALIZED (
    SELECT \ir batch_columns.sql, \ir past_destination.sql AS past_end,
           row_number() OVER (ORDER BY j.destination, j.id) AS ordinal
      FROM (TABLE before_endpoints UNION ALL TABLE tenant_endpoints UNION ALL TABLE remainder) j
     ORDER BY j.destination, j.id
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
