-- The database's time. The ages that an operator gives are counted back from it.
--
-- locks   none.
SELECT now()
