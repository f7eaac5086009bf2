-- Postpones the immediate probe request that an update of the endpoint scheduled. The next probe is at `probe_at` if
-- that is given, and otherwise in `wait_s` seconds. If both are null, the endpoint is marked as probing with no delay.
--
-- locks   the endpoint's row, which the caller has already locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET probing = true, probe_at = coalesce(%(probe_at)s::timestamptz, now() + %(wait_s)s::float8 * interval '1 s')
 WHERE e.name = %(name)s
