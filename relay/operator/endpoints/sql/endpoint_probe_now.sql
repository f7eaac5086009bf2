-- Gives an endpoint its next probe as soon as a job is due. It stays probing, so it gets one request until it answers.
--
-- locks   the row, which the transaction has locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e SET probe_at = NULL, changed = true WHERE e.name = %(name)s
