-- SQL fragment: a FROM item that makes the planner prefer the index that provides the ORDER BY. It returns one row, but
-- is estimated at 1,000 rows. Without it, a planner that expects a single job considers sorting free, and may scan all
-- of another partial index whose predicate also matches.
--
-- locks   none.
generate_series(1, (SELECT 1)) AS prefer_index_order
