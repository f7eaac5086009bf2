-- Replicas can tell whether they send a destination's jobs to the same URL, signed with the same secrets.
--
-- why:          two fleets that use one name for different receivers split its jobs between them, without any error
-- locks:        ACCESS EXCLUSIVE on outbox.replica, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.replica
    ADD COLUMN fingerprint  text,
    ADD COLUMN fingerprints jsonb NOT NULL DEFAULT '{}';

COMMENT ON COLUMN outbox.replica.fingerprint IS 'One slow, salted hash of the URLs and signing secrets of all its destinations; null until it has seen another replica.';
COMMENT ON COLUMN outbox.replica.fingerprints IS 'For each destination that it shares with a replica that has another fingerprint: such hashes of the URL and of each signing secret, and since when, in seconds since the epoch.';
