-- Returns the session settings that could abort or prevent an index build. Like the build, this runs outside of a
-- transaction, where the relay's search_path may not be set, so all names are schema-qualified.
--
-- locks   none.
-- order   name.
SELECT s.name
  FROM pg_catalog.pg_settings s
 WHERE s.name OPERATOR(pg_catalog.=) ANY ('{default_transaction_read_only,lock_timeout,statement_timeout,
                                            transaction_timeout}'::pg_catalog.text[])
   AND s.setting OPERATOR(pg_catalog.<>) ALL ('{0,off}'::pg_catalog.text[])
 ORDER BY s.name
