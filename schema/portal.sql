-- Login links for the customer portal, and the sessions created from them. See docs/produce/portal.md.
--
-- This file documents the current schema and is never applied. `relay migrate` applies the files in migrations/.

-- Using a link updates its row, which turns it into a session. The row lock therefore serializes two uses of the same
-- link, or a use and a revocation. Only SHA-256 hashes of the tokens are stored, so reading this table or a dump does
-- not give access to the portal.
CREATE TABLE outbox.portal_session (
    link_hash    bytea       NOT NULL,
    session_hash bytea,                -- NULL until the link is used
    tenant       text        NOT NULL,
    read_only    boolean     NOT NULL,
    actor        text        NOT NULL, -- the user to record in the audit log
    label        text,                 -- the tenant's display name in the portal
    return_url   text,
    expires_at   timestamptz NOT NULL, -- when the link expires or, once it is used, when the session expires
    CONSTRAINT portal_session_pkey PRIMARY KEY (link_hash),
    CONSTRAINT portal_session_hash UNIQUE (session_hash)
);

CREATE INDEX portal_session_tenant ON outbox.portal_session (tenant);
CREATE INDEX portal_session_end ON outbox.portal_session (expires_at);

COMMENT ON TABLE outbox.portal_session IS 'A link to the portal, and the session that it has opened.';
