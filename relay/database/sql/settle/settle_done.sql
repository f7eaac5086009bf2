-- Writes the outcomes of a batch whose jobs were all delivered: the common case of settle.sql, for two thirds of its cost.
--
-- What settle.sql says about the fence, the row locks, the index and the order holds here too.
--
-- locks   the jobs that this replica runs; waits for a claim that has such a row locked.
-- index   job_pkey, from the arrays.
-- order   id; the caller sorts the arrays.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', %(lock_timeout)s, true)
),
result AS MATERIALIZED (
    SELECT r.*
      FROM settings,
           unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[], %(delays_s)s::float8[],
                  %(answers)s::text[])
           WITH ORDINALITY AS r (id, claims, locked_by, delay_s, answer, ordinal)
)
UPDATE outbox.job j
   SET status = 'done',
       run_at = now() + r.delay_s * interval '1 s',
       finished_at = now(),
       holds_lane = false,
       locked_by = r.answer,
       locked_until = NULL
  FROM result r
 WHERE j.id = r.id
   AND j.claims = r.claims
   AND j.locked_by = r.locked_by
RETURNING r.ordinal
