-- Makes the first jobs of replayed entities due as planned, once no transaction is left that could overlook them; see
-- replay_due.sql.
--
-- `run_at` is now or later, since claims may already have passed its old position in the due index.
--
-- locks   the rows, waited for; their state is checked again.
-- index   job_pkey.
UPDATE outbox.job j
   SET run_at = greatest(now(), j.scheduled_at)
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'pending' AND j.attempts = 0) IS TRUE
