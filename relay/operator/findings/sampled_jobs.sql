-- Returns hashes of up to 42 sampled jobs. A copy of this database very likely returns some of the same hashes,
-- whatever idempotency keys the jobs use.
--
-- The original and the copy both gain new jobs and delete old ones, so their first and last jobs soon differ. The
-- sample therefore also takes the first and last ids that are multiples of 4, 16, 64 and so on. The larger the
-- multiple, the less often that id changes.
--
-- locks   none.
-- index   job_pkey, one lookup per sampled id.
-- order   none.
SELECT DISTINCT hashtextextended(concat_ws(' ', j.id, extract(epoch FROM j.created_at), j.idempotency_key), 0)
  FROM (SELECT k.id FROM outbox.job k ORDER BY k.id LIMIT 1) first
 CROSS JOIN (SELECT k.id FROM outbox.job k ORDER BY k.id DESC LIMIT 1) last
 CROSS JOIN generate_series(0, 40, 2) AS s (bits)
 CROSS JOIN LATERAL (VALUES ((((first.id - 1) >> s.bits) + 1) << s.bits), ((last.id >> s.bits) << s.bits)) AS round (id)
 CROSS JOIN LATERAL (
       SELECT k.id, k.created_at, k.idempotency_key
         FROM outbox.job k
        WHERE k.id >= round.id AND round.id BETWEEN first.id AND last.id
        ORDER BY k.id
        LIMIT 1) j
