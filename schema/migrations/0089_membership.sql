-- Records what a database needs when it joins a relay with multiple databases.
--
-- why:          two databases' idempotency keys collided at the receiver, and a new database ignored a pause
-- locks:        none that block other sessions
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.membership (
    latest      boolean NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    name        text    NOT NULL,
    scopes_keys boolean NOT NULL,
    CONSTRAINT membership_pkey PRIMARY KEY (latest),
    CONSTRAINT membership_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.membership IS 'The name under which a relay with multiple databases serves this database.';

-- The replicas that are connected to this database send plain keys, and may continue to run. A visit proves nothing,
-- because upgraded replicas also visit a new database while it is being migrated.
INSERT INTO outbox.membership (name, scopes_keys) SELECT '', false WHERE EXISTS (SELECT FROM outbox.replica);

CREATE TABLE outbox.shared_pause (
    destination text        NOT NULL,
    paused_at   timestamptz NOT NULL,
    CONSTRAINT shared_pause_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.shared_pause IS 'The start of the latest pause that an operator applied to all databases.';

GRANT SELECT, INSERT, UPDATE ON outbox.membership, outbox.shared_pause TO outbox_relay;
GRANT SELECT ON outbox.membership, outbox.shared_pause TO outbox_reader;
