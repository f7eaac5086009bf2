-- Returns payloads for filter evaluation. Reads the jobs in `ids` in order until their total size reaches `max_bytes`,
-- so it always returns at least one. `body` is null if the job was deleted or has no payload.
--
-- locks   none.
-- index   job_pkey.
-- order   as given.
WITH sized AS MATERIALIZED (
    SELECT i.id, i.ordinal,
           (SELECT outbox.content_bytes(j.payload, j.body, j.uncompressed_bytes)
              FROM outbox.job j WHERE j.id = i.id) AS bytes
      FROM unnest(%(ids)s::bigint[]) WITH ORDINALITY AS i (id, ordinal)
)
SELECT s.id, (SELECT coalesce(convert_to(j.payload::text, 'UTF8'), j.body) FROM outbox.job j WHERE j.id = s.id) AS body
  FROM (SELECT z.id, z.ordinal,
               sum(z.bytes) OVER (ORDER BY z.ordinal ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
          FROM sized z) s
 WHERE coalesce(s.bytes_before, 0) < %(max_bytes)s
 ORDER BY s.ordinal
