-- Lets replicas share what flow control knows of an endpoint.
--
-- why:          an endpoint that failed some jobs got only probes, so that its other jobs waited; and its owner could not
--               see that it was sent less because it was full
-- locks:        outbox.endpoint, briefly; the new columns rewrite nothing
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.endpoint
    ADD COLUMN sifts_until     timestamptz,
    ADD COLUMN learned_at_once integer,
    ADD COLUMN learned_per_s   double precision,
    ADD COLUMN learned_at      timestamptz;

GRANT SELECT (sifts_until, learned_at_once, learned_per_s, learned_at) ON outbox.endpoint TO outbox_reader;
