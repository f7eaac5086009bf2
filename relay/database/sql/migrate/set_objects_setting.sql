-- Stores the names of the relay's tables, sequences and functions in the transaction-local setting `outbox.objects`,
-- which misowned_objects.sql and grants.sql read.
SELECT pg_catalog.set_config('outbox.objects', %(objects)s, true)
