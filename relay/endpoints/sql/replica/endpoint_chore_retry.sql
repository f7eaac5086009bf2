-- Adds a maintenance task for each of these endpoints: a replica then ends the backoff of the jobs that have failed so
-- far.
--
-- locks   none that anybody waits for; see outbox.endpoint_chore.
INSERT INTO outbox.endpoint_chore (name, retry)
SELECT n.name, true FROM unnest(%(names)s::text[]) AS n (name)
    ON CONFLICT DO NOTHING
