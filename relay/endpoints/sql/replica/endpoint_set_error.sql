-- Handles an endpoint whose stored credentials cannot be decrypted: drops its pending plaintext change, and records the
-- error, which stops deliveries to it.
--
-- locks   the row, which the transaction has locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e SET unsealed = NULL, fault = %(fault)s, version = e.version + 1 WHERE e.name = %(name)s
