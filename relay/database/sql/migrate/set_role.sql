-- Acts as `role`: for the session, or with `local` for one transaction.
--
-- locks   none.
SELECT pg_catalog.set_config('role', %(role)s, %(local)s)
