-- The settings of this session that can end or forbid the build of an index. It runs outside of a transaction, as the
-- build does, and so before the search_path is set.
--
-- locks   none.
-- order   name.
SELECT s.name
  FROM pg_catalog.pg_settings s
 WHERE s.name OPERATOR(pg_catalog.=) ANY ('{default_transaction_read_only,lock_timeout,statement_timeout,
                                            transaction_timeout}'::pg_catalog.text[])
   AND s.setting OPERATOR(pg_catalog.<>) ALL ('{0,off}'::pg_catalog.text[])
 ORDER BY s.name
