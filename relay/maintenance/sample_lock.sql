-- Tries, without waiting, to take the lock that allows this replica to sample the gauges. If an unprivileged session
-- such as a producer holds the lock, outbox.try_lock still returns true. Two replicas may then take the same sample,
-- which only wastes time.
--
-- locks   a transaction-level advisory lock, which works through a pooler. Its key is the key of `relay migrate` plus
--         one.
SELECT outbox.try_lock(122550254464889)
