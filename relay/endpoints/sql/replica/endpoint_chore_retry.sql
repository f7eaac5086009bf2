-- Has a replica make the jobs of these endpoints due that have failed so far, and wait for a retry.
--
-- locks   none that anybody waits for; see outbox.endpoint_chore.
INSERT INTO outbox.endpoint_chore (name, retry)
SELECT n.name, true FROM unnest(%(names)s::text[]) AS n (name)
    ON CONFLICT DO NOTHING
