-- The payloads of the first of these jobs, for a filter: as many as begin within `max_bytes`, so at least one. A job
-- that is gone, or has no payload, is returned with null.
--
-- locks   none.
-- index   job_pkey.
-- order   as given.
WITH sized AS MATERIALIZED (
    SELECT i.id, i.ordinal,
           (SELECT coalesce(pg_column_size(j.payload), pg_column_size(j.body)) FROM outbox.job j WHERE j.id = i.id) AS bytes
      FROM unnest(%(ids)s::bigint[]) WITH ORDINALITY AS i (id, ordinal)
)
SELECT s.id, (SELECT coalesce(convert_to(j.payload::text, 'UTF8'), j.body) FROM outbox.job j WHERE j.id = s.id) AS body
  FROM (SELECT z.id, z.ordinal,
               sum(z.bytes) OVER (ORDER BY z.ordinal ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
          FROM sized z) s
 WHERE coalesce(s.bytes_before, 0) < %(max_bytes)s
 ORDER BY s.ordinal
