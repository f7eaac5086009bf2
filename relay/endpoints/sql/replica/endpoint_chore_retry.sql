-- Adds a retry task for each of these endpoints. A replica then ends the backoff of the jobs that have failed so far.
--
-- locks   none that blocks another session; see outbox.endpoint_chore.
INSERT INTO outbox.endpoint_chore (name, retry)
SELECT n.name, true FROM unnest(%(names)s::text[]) AS n (name)
    ON CONFLICT DO NOTHING
