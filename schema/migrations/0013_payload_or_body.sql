-- The constraint on payload and body says what it checks.
--
-- why:          job_payload_or_body_but_not_both also refuses a row with neither of the two, so its name misled producers
-- locks:        ACCESS EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- No statement uses the name. It only appears in the error of a refused INSERT.
-- squawk-ignore renaming-object
ALTER TABLE outbox.job RENAME CONSTRAINT job_payload_or_body_but_not_both TO job_needs_exactly_one_of_payload_and_body;
