-- A job's full history forgets the attempts that were not charged first. schema/history.sql explains the function.
--
-- why:          early tries must not push a charged attempt out of the history
-- locks:        SHARE UPDATE EXCLUSIVE on outbox.attempt, for its comment
-- old replicas: may run
-- transaction:  one

COMMENT ON TABLE outbox.attempt IS
    'One row for each failed attempt, at most 50 of a job, until their age deletes them.';

CREATE OR REPLACE FUNCTION outbox.forget_attempts() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM outbox.attempt a
     USING (SELECT b.job_id, b.claim
              FROM outbox.attempt b
             WHERE b.job_id = NEW.job_id
               AND b.claim = ANY (ARRAY(
                   SELECT k.claim
                     FROM outbox.attempt k
                    WHERE k.job_id = NEW.job_id
                    ORDER BY (k.attempt = lead(k.attempt) OVER (ORDER BY k.claim)) IS TRUE, k.claim DESC
                   OFFSET 50))
               FOR UPDATE SKIP LOCKED) surplus
     WHERE a.job_id = surplus.job_id AND a.claim = surplus.claim;
    RETURN NULL;
END
$$;
