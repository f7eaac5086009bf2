-- Tries to take the advisory lock that serializes migrations, without waiting. Returns whether it succeeded.
--
-- The statement has no parameter: a statement with parameters keeps its snapshot until the transaction ends, and CREATE
-- INDEX CONCURRENTLY waits for every snapshot.
--
-- locks   a transaction-level advisory lock. Its key is "outbox" in ASCII, and blockers.sql uses the same key.
SELECT pg_catalog.pg_try_advisory_xact_lock(122550254464888)
