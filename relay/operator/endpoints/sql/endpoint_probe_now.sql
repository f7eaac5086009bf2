-- Lets a failing endpoint's next probe request be sent as soon as a job is due. The endpoint stays in the probing
-- state, so it gets one request at a time until it responds.
--
-- locks   the endpoint's row, which the caller has already locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e SET probe_at = NULL, changed = true WHERE e.name = %(name)s
