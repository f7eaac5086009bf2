-- Returns the destination and position of each job in `ids` that matches the query.
--
-- locks   none.
-- index   job_pkey; attempt_pkey.
-- order   none.
SELECT j.id, coalesce(j.destination, '') AS destination, j.position
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT \ir batch_columns.sql, outbox.position_of(j) AS position FROM outbox.job j WHERE j.id = i.id LIMIT 1) j
 WHERE (\ir job_filter.sql) IS TRUE
