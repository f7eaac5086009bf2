-- Makes replicas claim for these destinations at once. Every transaction that makes jobs due without an INSERT runs it.
-- A lost NOTIFY costs a poll.
--
-- locks   none that lasts: PostgreSQL serialises the commits of transactions with a NOTIFY.
SELECT pg_notify('outbox', d.name) FROM unnest(%(destinations)s::text[]) AS d (name)
