-- Does the work of settle.sql for a batch in which every job was delivered and stays in the table.
--
-- PostgreSQL initializes every node and expression of a plan each time it runs, even those that process no row. For a
-- small batch, that takes most of settle.sql's time. Here, the constants let the planner remove the other outcomes.
--
-- fence   (claims, locked_by), as in settle.sql.
-- locks   This replica's running jobs, as in settle.sql.
-- index   job_pkey, from the arrays.
-- order   By id. The caller sorts the arrays.
\ir write_outcomes.sql
  FROM (SELECT d.*, now() + d.delay_s * interval '1 s' AS at,
               'done' AS status, true AS charged, false AS holds_lane, NULL AS failure_kind, false AS failure_begins,
               NULL::float8 AS not_before_s, NULL::float8 AS early_in_s
          FROM (SELECT unnest(%(ordinals)s::bigint[]) AS ordinal,
                       unnest(%(ids)s::bigint[]) AS id,
                       unnest(%(claims)s::bigint[]) AS claims,
                       unnest(%(locked_by)s::text[]) AS locked_by,
                       unnest(%(delays_s)s::float8[]) AS delay_s,
                       unnest(%(answers)s::text[]) AS answer
                 WHERE set_config('lock_timeout', %(lock_timeout)s, true) IS NOT NULL
                   AND \ir skip_validation.sql IS NOT NULL) d
       ) r
 WHERE j.id = ANY (ARRAY[r.id])
   AND j.claims = r.claims
   AND j.locked_by = r.locked_by
RETURNING r.ordinal
