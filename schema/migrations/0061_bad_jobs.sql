-- A failed attempt records its Retry-After, and when another job was last delivered.
--
-- why:          every replica has to tell a bad job from an outage, also after a restart
-- locks:        outbox.attempt, briefly; the new columns rewrite nothing
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.attempt
    ADD COLUMN retry_after_s      double precision,
    ADD COLUMN other_delivered_at timestamptz;
