-- Overrides the project's isolation level, so that this transaction sees the migrations committed by the process that
-- previously held the migration lock.
--
-- locks   none.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED
