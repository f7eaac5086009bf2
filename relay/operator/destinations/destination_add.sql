-- Inserts a destination without topics if it does not exist, so that it can be paused before `relay sync` registers it.
--
-- locks   the new row.
-- index   destination_pkey.
INSERT INTO outbox.destination (name) VALUES (%(name)s) ON CONFLICT (name) DO NOTHING
