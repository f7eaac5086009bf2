-- Clears the `tenant` column of the jobs that erase.sql has erased in this transaction.
--
-- locks   the rows, which the transaction has locked.
-- index   job_pkey.
UPDATE outbox.job j SET tenant = NULL WHERE j.id = ANY (%(ids)s::bigint[])
