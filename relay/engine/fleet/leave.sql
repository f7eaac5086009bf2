-- Deletes this replica's row when it stops, so that the others take over its share of the limits at once.
--
-- locks   the row.
-- index   replica_pkey.
DELETE FROM outbox.replica r WHERE r.name = %(name)s
