-- Returns the database's time, which is the reference point for relative times that operators specify.
--
-- locks   none.
SELECT now()
