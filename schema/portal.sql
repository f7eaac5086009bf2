-- The links to the customers' portal, and the sessions that they open. docs/produce/portal.md explains them.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.

-- A link becomes a session by an UPDATE of its row. So two uses of a link, or a use and a revocation, take turns.
-- Only the SHA-256 of a token is stored: whoever reads this table or a dump cannot enter the portal.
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
