-- Stores the name of the outbox owner in the transaction-local setting `outbox.owner`, and returns it.
--
-- The outbox owner is normally the owner of the schema. If the owner of outbox.job lacks the schema owner's privileges,
-- the table's owner is used instead, because transferring the objects would lock that role out.
--
-- locks   none: reads the catalog only, and needs no privilege.
SELECT pg_catalog.set_config('outbox.owner', coalesce((
           SELECT pg_catalog.pg_get_userbyid(CASE WHEN NOT pg_catalog.pg_has_role(j.relowner, n.nspowner, 'USAGE')
                                                  THEN j.relowner ELSE n.nspowner END)
             FROM pg_catalog.pg_namespace n
             LEFT JOIN pg_catalog.pg_class j ON j.relnamespace = n.oid AND j.relname = 'job'
            WHERE n.nspname = 'outbox'), current_user), true) AS owner
