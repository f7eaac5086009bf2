-- Begins each transaction of the plugin: a lock that the application holds must not make a test hang. The tables of a
-- test have no useful statistics, so the planner is kept to the indexes that the statements name. A statement without
-- one then gets a cost that would start the JIT compiler.
--
-- locks   none.
SET LOCAL lock_timeout = '1s';
SET LOCAL enable_seqscan = off;
SET LOCAL enable_bitmapscan = off;
SET LOCAL jit = off
