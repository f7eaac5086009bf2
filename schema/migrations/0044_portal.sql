-- Stores the links to the customers' portal, and their sessions.
--
-- why:          a link must work once, and its session on every replica until it is revoked
-- locks:        none on a table that exists
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.portal_session (
    link_hash    bytea       NOT NULL,
    session_hash bytea,                -- NULL until the link is used
    tenant       text        NOT NULL,
    read_only    boolean     NOT NULL,
    actor        text        NOT NULL, -- for the audit log
    label        text,                 -- the tenant's name, as the portal shows it
    return_url   text,
    expires_at   timestamptz NOT NULL, -- of the link, and then of the session
    CONSTRAINT portal_session_pkey PRIMARY KEY (link_hash),
    CONSTRAINT portal_session_hash UNIQUE (session_hash)
);

CREATE INDEX portal_session_tenant ON outbox.portal_session (tenant);
CREATE INDEX portal_session_end ON outbox.portal_session (expires_at);

COMMENT ON TABLE outbox.portal_session IS 'A link to the portal, and the session that it has opened.';

GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.portal_session TO outbox_relay;
GRANT SELECT ON outbox.portal_session TO outbox_reader;
