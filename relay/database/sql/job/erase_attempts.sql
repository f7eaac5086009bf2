-- Deletes the history of erased jobs: their failed attempts, which contain the receivers' responses, and their earlier
-- deliveries. The trigger job_forget_response has already deleted the stored success responses.
--
-- This is a separate statement so that it sees attempts that were committed while erase.sql waited for a row lock.
--
-- locks   the deleted rows. Only retention also changes the attempts of a finished job, and it skips locked rows.
-- index   attempt_pkey; delivery_pkey.
WITH deliveries AS (
    DELETE FROM outbox.delivery d WHERE d.job_id = ANY (%(ids)s::bigint[])
)
DELETE FROM outbox.attempt a WHERE a.job_id = ANY (%(ids)s::bigint[])
