-- Whether this replica may take the sample now. The lock lasts until the end of the transaction, and nobody waits for
-- it.
--
-- locks   an advisory lock of the transaction, which works through a pooler. Its number is that of `relay migrate` plus
--         one.
SELECT pg_try_advisory_xact_lock(122550254464889)
