-- Tells misowned_objects.sql and grants.sql which tables, sequences and functions are the relay's, until the end of the transaction.
SELECT pg_catalog.set_config('outbox.objects', %(objects)s, true)
