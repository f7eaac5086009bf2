-- The database's clock at this moment, in seconds since the epoch. now() would be the start of the transaction.
--
-- locks   none.
SELECT extract(epoch FROM clock_timestamp())::float8
