-- Notifies replicas to claim jobs for these destinations immediately, or to run a command (see
-- relay/model/notification.py). Runs in its own transaction, after every transaction that makes jobs due without an
-- INSERT.
--
-- To commit a transaction that contains a NOTIFY, PostgreSQL takes a server-wide lock, and holds it until the WAL is
-- flushed and any synchronous standby has confirmed. Sending the NOTIFY in each batch's own transaction would therefore
-- delay every NOTIFY of the application.
--
-- locks   the server-wide NOTIFY lock, only for the duration of an asynchronous commit.
-- commit  asynchronous. Otherwise, the commit would wait for a WAL flush whenever the transaction happened to prune a
--         catalog page.
SELECT set_config('synchronous_commit', 'off', true), pg_notify('outbox', p.payload)
  FROM unnest(%(payloads)s::text[]) AS p (payload)
