-- Switches to `role` for the session, or if `local` is true, for one transaction.
--
-- locks   none.
SELECT pg_catalog.set_config('role', %(role)s, %(local)s)
