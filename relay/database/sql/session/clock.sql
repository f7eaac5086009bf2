-- Returns the database's current time, in seconds since the epoch. now() would return the start of the transaction.
--
-- locks   none.
SELECT extract(epoch FROM clock_timestamp())::float8
