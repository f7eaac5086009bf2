-- Takes back the probe that a change has made due. The endpoint waits until `probe_at`, or else for `wait_s`. If both
-- are null, it is only marked as probing.
--
-- locks   the row, which the transaction has locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET probing = true, probe_at = coalesce(%(probe_at)s::timestamptz, now() + %(wait_s)s::float8 * interval '1 s')
 WHERE e.name = %(name)s
