-- Commits, and begins the next transaction in the same round trip. Transaction-local settings are reset here, so
-- Database.transact applies them again.
--
-- locks   none.
COMMIT AND CHAIN
