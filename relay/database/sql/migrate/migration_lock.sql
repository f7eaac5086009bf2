-- Whether this process may migrate now. The lock lasts until the end of the transaction, and nobody waits for it.
--
-- The statement has no parameter: a statement with parameters keeps its snapshot until the transaction ends, and CREATE
-- INDEX CONCURRENTLY waits for every snapshot.
--
-- locks   an advisory lock of the transaction. Its number is "outbox" in ASCII; blockers.sql looks for the same number.
SELECT pg_catalog.pg_try_advisory_xact_lock(122550254464888)
