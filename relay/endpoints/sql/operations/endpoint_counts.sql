-- Returns one row with the number of endpoints in each state, and the numbers of their waiting and dead jobs.
--
-- Reads at most `limit` endpoints, and at most `cap` entries of each job index. Blocked jobs have no index of their
-- own, so they are counted among the first `cap` entries of job_lane, the index of the per-entity queues. The `*more`
-- columns mean that a count was capped.
--
-- Endpoint names sort between 'ep.' and the bound in endpoints_end.sql, but so can a configured destination such as
-- `epay`. The jobs are therefore read from the index ranges between the registered destinations.
--
-- locks   none.
-- index   job_due, job_lane, job_dead. outbox.endpoint is scanned sequentially: an index on its health columns would
--         slow down every update of those columns, and the total needs every row anyway.
WITH gap AS MATERIALIZED (
    SELECT b.name AS after, lead(b.name, 1, \ir endpoints_end.sql) OVER (ORDER BY b.name) AS before
      FROM (SELECT 'ep.' AS name
             UNION ALL
            SELECT d.name FROM outbox.destination d WHERE d.name > 'ep.' AND d.name < \ir endpoints_end.sql) b
     WHERE EXISTS (SELECT FROM outbox.endpoint_setting)
)
SELECT e.*, pending.jobs AS pending, lanes.blocked, pending.more OR lanes.more AS waiting_more,
       dead.jobs AS dead, dead.more AS dead_more
  FROM (SELECT count(*) AS total, count(*) = %(limit)s AS more,
               count(*) FILTER (WHERE c.failing) AS failing,
               count(*) FILTER (WHERE c.state = 'paused') AS paused,
               count(*) FILTER (WHERE c.state = 'disabled') AS disabled,
               count(DISTINCT c.tenant) FILTER (WHERE c.failing) AS failing_tenants,
               count(DISTINCT c.tenant) FILTER (WHERE c.failing AND c.failing_since > now() - interval '1 h')
               AS newly_failing_tenants
          FROM (SELECT k.tenant COLLATE "C" AS tenant, k.state, k.failing_since,
                       k.state = 'active' AND k.failing_since IS NOT NULL AS failing
                  FROM outbox.endpoint k
                 LIMIT %(limit)s) c) e
 CROSS JOIN (
       SELECT count(*) FILTER (WHERE starts_with(c.destination, 'ep.')) AS jobs, count(*) = %(cap)s AS more
         FROM (SELECT j.destination
                 FROM gap g
                CROSS JOIN LATERAL (
                      SELECT k.destination
                        FROM outbox.job k
                       WHERE k.status = 'pending' AND k.destination > g.after AND k.destination < g.before
                       ORDER BY k.destination, k.priority, (k.attempts > 0), k.run_at, k.id
                       LIMIT %(cap)s) j
                LIMIT %(cap)s) c) pending
 CROSS JOIN (
       SELECT count(*) FILTER (WHERE starts_with(c.destination, 'ep.') AND c.status = 'blocked') AS blocked,
              count(*) = %(cap)s AS more
         FROM (SELECT j.destination, j.status
                 FROM gap g
                CROSS JOIN LATERAL (
                      SELECT k.destination, k.status
                        FROM outbox.job k
                       WHERE k.holds_lane AND k.entity_key IS NOT NULL
                         AND k.destination > g.after AND k.destination < g.before
                       ORDER BY k.destination, k.entity_key, k.id
                       LIMIT %(cap)s) j
                LIMIT %(cap)s) c) lanes
 CROSS JOIN (
       SELECT count(*) FILTER (WHERE starts_with(c.destination, 'ep.')) AS jobs, count(*) = %(cap)s AS more
         FROM (SELECT j.destination
                 FROM gap g
                CROSS JOIN LATERAL (
                      SELECT k.destination
                        FROM outbox.job k
                       WHERE k.status = 'dead' AND k.destination > g.after AND k.destination < g.before
                       ORDER BY k.destination, k.id
                       LIMIT %(cap)s) j
                LIMIT %(cap)s) c) dead
