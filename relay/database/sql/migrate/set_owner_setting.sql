-- Puts the owner of the outbox into the setting `outbox.owner`, until the end of the transaction.
--
-- That is the owner of its schema. But if the owner of outbox.job lacks that role's privileges, it would lose its own, and
-- so stays the owner.
--
-- locks   none: reads the catalog only, and needs no privilege.
SELECT pg_catalog.set_config('outbox.owner', coalesce((
           SELECT pg_catalog.pg_get_userbyid(CASE WHEN NOT pg_catalog.pg_has_role(j.relowner, n.nspowner, 'USAGE')
                                                  THEN j.relowner ELSE n.nspowner END)
             FROM pg_catalog.pg_namespace n
             LEFT JOIN pg_catalog.pg_class j ON j.relnamespace = n.oid AND j.relname = 'job'
            WHERE n.nspname = 'outbox'), current_user), true) AS owner
