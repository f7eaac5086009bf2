-- Drops the change of an endpoint whose sealed credentials cannot be decrypted, and says why nothing is sent to it.
--
-- locks   the row, which the transaction has locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e SET unsealed = NULL, fault = %(fault)s, version = e.version + 1 WHERE e.name = %(name)s
