-- Makes the trigger that limits a job's history read only that job's attempts.
--
-- why:          a plan that was cached while outbox.attempt was nearly empty scanned the whole table on every call
-- locks:        none on a table
-- old replicas: may run
-- transaction:  one

CREATE OR REPLACE FUNCTION outbox.forget_attempts() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM outbox.attempt a
     WHERE a.job_id = NEW.job_id
       AND a.claim = ANY (ARRAY(
           SELECT b.claim
             FROM outbox.attempt b
            WHERE b.job_id = NEW.job_id
              AND b.claim = ANY (ARRAY(
                  SELECT k.claim
                    FROM outbox.attempt k
                   WHERE k.job_id = NEW.job_id
                   ORDER BY (k.attempt = lead(k.attempt) OVER (ORDER BY k.claim)) IS TRUE, k.claim DESC
                  OFFSET 50))
              FOR UPDATE SKIP LOCKED));
    RETURN NULL;
END
$$;
