-- Commits, and begins the next transaction in the same round trip. Settings that were made for one transaction end here,
-- so Database.transact makes them again.
--
-- locks   none.
COMMIT AND CHAIN
