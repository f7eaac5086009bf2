-- Whether this replica may count the backlog now; see sample_lock.sql.
--
-- locks   an advisory lock of the transaction. Its number is that of sample_lock.sql plus one.
SELECT outbox.try_lock(122550254464890)
