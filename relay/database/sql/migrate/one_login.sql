-- Marks a single-login installation, so that later migrations grant nothing to the relay's roles; see schema/roles.sql.
--
-- locks   none that block other sessions.
CREATE TABLE outbox.one_login ();
COMMENT ON TABLE outbox.one_login IS 'This outbox grants nothing to roles. `relay migrate --roles` changes that.'
