-- Writes the audit log entry for a pause that a joining database has adopted.
--
-- locks   the new row.
-- index   operation_pkey.
INSERT INTO outbox.operation (actor, verb, destination, detail)
VALUES (%(actor)s, 'pause', %(name)s, jsonb_build_object('why', %(why)s::text))
    -- The id sequence may lag behind the table. A duplicate id must not keep the database from being served.
    ON CONFLICT (id) DO NOTHING
