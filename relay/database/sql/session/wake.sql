-- Makes replicas claim for these destinations at once, or act on a command (relay/model/notification.py). It follows
-- every transaction that makes jobs due without an INSERT, in a transaction of its own.
--
-- PostgreSQL takes one lock for the whole server before it commits a transaction with a NOTIFY, and keeps it until the
-- disk and a synchronous standby have answered. In the transaction of each batch, this statement would keep that lock
-- busy against every NOTIFY of the application.
--
-- locks   that lock, for a commit that waits for nothing.
-- commit  asynchronous. PostgreSQL would otherwise wait whenever the session has happened to prune a catalog's page.
SELECT set_config('synchronous_commit', 'off', true), pg_notify('outbox', p.payload)
  FROM unnest(%(payloads)s::text[]) AS p (payload)
