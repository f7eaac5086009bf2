-- Lists the code that inserts jobs on Citus workers: triggers on distributed tables, and functions that Citus delegates
-- to a worker. Only functions whose own source text refers to the outbox are detected.
--
-- locks   none: reads the catalog only, and needs no privilege.
-- order   by name.
WITH writer AS (
    SELECT p.oid FROM pg_proc p WHERE p.prosrc ~* $re$\moutbox"?\."?(job|enqueue_ordered|schedule|unschedule)\M$re$
)
SELECT CASE WHEN t.tgenabled NOT IN ('O', 'A') THEN 'disabled'
            WHEN s.copies > 1 THEN 'replicated'
            ELSE 'trigger' END AS kind,
       d.logicalrelid::text AS name, s.groups
  FROM pg_dist_partition d
  JOIN pg_trigger t ON t.tgrelid = d.logicalrelid
  JOIN writer w ON w.oid = t.tgfoid
 CROSS JOIN LATERAL (
       SELECT array_agg(DISTINCT l.groupid) AS groups, count(*)::float8 / count(DISTINCT h.shardid) AS copies
         FROM pg_dist_shard h
         JOIN pg_dist_placement l ON l.shardid = h.shardid
        WHERE h.logicalrelid = d.logicalrelid
       HAVING count(*) > 0
       ) s
 -- Exclude Citus-managed local tables, which stay on the coordinator (group 0).
 WHERE s.groups <> '{0}'
 UNION
SELECT 'delegated', w.oid::regproc::text, '{}'
  FROM pg_dist_object o
  JOIN writer w ON o.classid = 'pg_proc'::regclass AND w.oid = o.objid
 WHERE o.distribution_argument_index IS NOT NULL
 ORDER BY name, kind
