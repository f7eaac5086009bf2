-- Returns the problems (findings) that replicas report about themselves. A connected replica reports them in its
-- heartbeat. Any other replica reports them during its periodic check of the sleeping database.
--
-- locks   none.
-- index   none: outbox.replica has one row per replica, and outbox.visit has at most one row.
-- order   replica.
WITH live AS MATERIALIZED (
    SELECT r.name, r.state -> '(replica)' -> 'findings' AS findings
      FROM outbox.replica r
     WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
)
SELECT l.name AS replica, l.findings FROM live l WHERE l.findings IS NOT NULL
 UNION ALL
SELECT f.key, f.value -> 'findings'
  FROM outbox.visit v
 CROSS JOIN LATERAL jsonb_each(v.findings) f
 WHERE (f.value ->> 'until')::float8 > extract(epoch FROM now()) AND f.key NOT IN (SELECT l.name FROM live l)
 ORDER BY 1
