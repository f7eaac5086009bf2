-- Counts all unfinished jobs and dead letters: one row for each destination, and each reason for which its lanes wait.
-- All endpoints count as `ep.*`, and unrouted jobs as ''. Of the unregistered destinations only the first 200 by name
-- are returned, which include those of status.sql. It stops after `most` jobs; `jobs_read` tells how many it has read.
--
-- `why` is `dead`, `backoff` or `scheduled` if the lane's first job is in that state and others wait behind it.
-- Otherwise it is `moving`, as for jobs without a lane. `held_s` is the age of the oldest such first job. `queues` are
-- the lanes with several jobs, of which so many wait `behind` the first; `queued` of those are due or blocked.
--
-- `due_retries` are among the due jobs, and `due_early` are those of them whose planned attempt is still to come.
-- `postponed` are among the scheduled ones, but have been put off by a replica, as after a failure that is not charged.
-- `retry_in_s` is the time until the last retry or postponed job is due, and `next_retry_in_s` until the first.
--
-- A job is late since it could first be sent, or since its last redrive; a replay sets `scheduled_at`. No job is late
-- while its lane's first one is scheduled for later. `free_s` and `queued_s` also leave out the time for which a lane
-- stood behind a dead job that has been redriven, and is not yet finished.
--
-- `has_bulk` says that a job of priority 3 is due, and `urgent_s` is the longest wait of a more urgent job that is due or
-- blocked. An untried due job counts from its `run_at`, since it may be an old one that has just inherited its priority.
--
-- A job that was made due after this transaction began has a `run_at` after now(), so the statement's time decides
-- what is due.
--
-- Counting a job by its lane costs twice as much as counting it alone. So after the first `in_lanes` jobs, pending ones
-- count as jobs without a lane.
--
-- `late_id` is the last job of the latest lane that has several jobs, and `queued_s` that lane's lateness. `busy` lanes are
-- at least half as long as the `longest`, and have at least `busy_from` jobs; `busy_ids` has the last job of each.
-- `failing`, `death` and `lease` are arrays that end with the id of the oldest retry among those with the most attempts,
-- of the newest dead letter, and of the job whose lease expired first.
--
-- Runs after backlog_settings.sql. The cost grows with the backlog, and with the dead entries of these indexes. `took_s`
-- is the statement's time on the server.
--
-- locks   none.
-- index   job_due, job_running, job_lane, job_dead and job_unrouted as one bitmap, so that each page of the table is read
--         once and in order; operation_job.
-- order   none.
WITH lane AS (
    SELECT j.destination, j.entity_key IS NOT NULL AS is_lane, count(*) AS jobs,
           count(*) FILTER (WHERE j.state = 'due') AS due,
           count(*) FILTER (WHERE j.state = 'backoff') AS retrying,
           count(*) FILTER (WHERE j.state = 'scheduled') AS scheduled,
           count(*) FILTER (WHERE j.state = 'running') AS running,
           count(*) FILTER (WHERE j.state = 'blocked') AS blocked,
           count(*) FILTER (WHERE j.state = 'dead') AS dead,
           count(*) FILTER (WHERE j.attempts > 0 AND j.state = 'due') AS due_retries,
           count(*) FILTER (WHERE j.attempts > 0 AND j.state = 'due' AND j.planned_at > now()) AS due_early,
           count(*) FILTER (WHERE j.is_postponed AND j.attempts = 0) AS postponed,
           max(j.run_at) FILTER (WHERE j.is_postponed) AS retry_at,
           min(j.run_at) FILTER (WHERE j.is_postponed) AS next_retry_at,
           CASE WHEN j.entity_key IS NULL OR count(*) = 1 THEN 'moving'
                WHEN min(j.id) = min(j.id) FILTER (WHERE j.state = 'dead') THEN 'dead'
                WHEN min(j.id) = min(j.id) FILTER (WHERE j.state = 'backoff') THEN 'backoff'
                WHEN min(j.id) = min(j.id) FILTER (WHERE j.state = 'scheduled') THEN 'scheduled'
                ELSE 'moving' END AS why,
           min(j.since) FILTER (WHERE j.state IN ('dead', 'backoff', 'scheduled')) AS held_since,
           CASE WHEN j.entity_key IS NOT NULL AND min(j.id) = min(j.id) FILTER (WHERE j.state = 'scheduled')
                     AND min(j.since) FILTER (WHERE j.state IN ('dead', 'backoff', 'scheduled')) > now() THEN NULL
                ELSE min(greatest(j.since, j.redriven_at)) FILTER (WHERE j.state <> 'dead' AND j.is_reached)
                END AS late_since,
           max(j.redriven_at) FILTER (WHERE j.entity_key IS NOT NULL) AS redriven_at,
           bool_or(j.priority = 3 AND j.state = 'due') AS has_bulk,
           min(greatest(j.since, CASE WHEN j.state = 'due' AND j.attempts = 0 THEN j.run_at END))
               FILTER (WHERE j.priority < 3 AND j.state IN ('due', 'blocked')) AS urgent_since,
           max(j.id) AS last_id,
           max(ARRAY[j.attempts, -j.id, j.id])
               FILTER (WHERE j.attempts > 0 AND j.state IN ('due', 'backoff')) AS failing,
           max(ARRAY[date_part('epoch', j.finished_at)::bigint, j.id]) FILTER (WHERE j.state = 'dead') AS death,
           min(ARRAY[date_part('epoch', j.locked_until)::bigint, j.id]) FILTER (WHERE j.locked_until < now()) AS lease
      FROM (SELECT k.id, k.priority, k.attempts, k.run_at, k.planned_at, k.finished_at, k.locked_until,
                   coalesce(k.destination, '') COLLATE "C" AS destination,
                   CASE WHEN k.holds_lane AND k.destination IS NOT NULL
                             AND (k.status <> 'pending' OR row_number() OVER () <= %(in_lanes)s)
                        THEN k.entity_key END COLLATE "C" AS entity_key,
                   CASE WHEN k.status <> 'pending' THEN k.status
                        WHEN k.run_at <= statement_timestamp() THEN 'due'
                        WHEN k.attempts > 0 THEN 'backoff'
                        ELSE 'scheduled' END COLLATE "C" AS state,
                   coalesce(k.scheduled_at, k.created_at) AS since,
                   (k.scheduled_at > now() AND k.run_at > now()) IS NOT TRUE AS is_reached,
                   k.run_at > statement_timestamp() AND k.status = 'pending'
                   AND (k.attempts > 0 OR (k.scheduled_at > now()) IS NOT TRUE) AS is_postponed,
                   CASE WHEN k.revived AND k.status <> 'dead'
                        THEN (SELECT max(o.at) FROM outbox.operation o WHERE o.job_id = k.id AND o.verb = 'redrive')
                   END AS redriven_at
              FROM outbox.job k
             WHERE k.status = 'pending' OR k.status = 'running' OR k.status = 'dead' OR k.status = 'unrouted'
                OR (k.holds_lane AND k.entity_key IS NOT NULL)
             LIMIT %(most)s) j
     GROUP BY j.destination, j.entity_key
),
counted AS (
    SELECT CASE WHEN starts_with(l.destination, 'ep.') THEN 'ep.*' ELSE l.destination END COLLATE "default" AS name,
           l.why, sum(l.jobs)::bigint AS jobs, sum(l.due)::bigint AS due, sum(l.retrying)::bigint AS retrying,
           sum(l.scheduled)::bigint AS scheduled, sum(l.running)::bigint AS running, sum(l.blocked)::bigint AS blocked,
           sum(l.dead)::bigint AS dead, count(*) FILTER (WHERE l.is_lane AND l.dead > 0) AS standing_lanes,
           count(*) FILTER (WHERE l.is_lane AND l.jobs > 1) AS queues,
           coalesce(sum(l.jobs - 1) FILTER (WHERE l.is_lane), 0)::bigint AS behind,
           coalesce(sum(l.due + l.blocked - (l.why = 'moving' AND l.running = 0)::integer)
                    FILTER (WHERE l.is_lane AND l.jobs > 1), 0)::bigint AS queued,
           sum(l.due_retries)::bigint AS due_retries, sum(l.due_early)::bigint AS due_early,
           sum(l.postponed)::bigint AS postponed, max(l.retry_at) AS retry_at,
           min(l.next_retry_at) AS next_retry_at, min(l.held_since) AS held_since, min(l.late_since) AS late_since,
           bool_or(l.has_bulk) AS has_bulk, min(l.urgent_since) AS urgent_since,
           min(greatest(l.late_since, l.redriven_at)) AS free_since,
           min(greatest(l.late_since, l.redriven_at))
           FILTER (WHERE l.is_lane AND l.jobs > 1 AND l.late_since IS NOT NULL) AS queued_since,
           min(ARRAY[date_part('epoch', greatest(l.late_since, l.redriven_at))::bigint, l.last_id])
           FILTER (WHERE l.is_lane AND l.jobs > 1 AND l.late_since IS NOT NULL) AS late,
           coalesce(max(l.jobs) FILTER (WHERE l.is_lane), 0) AS longest,
           array_agg(l.jobs) FILTER (WHERE l.is_lane AND l.jobs >= %(busy_from)s) AS lengths,
           array_agg(l.last_id) FILTER (WHERE l.is_lane AND l.jobs >= %(busy_from)s) AS last_ids,
           max(l.failing) AS failing, max(l.death) AS death, min(l.lease) AS lease
      FROM lane l
     GROUP BY 1, 2
),
placed AS (
    SELECT c.*, sum(c.jobs) OVER ()::bigint AS jobs_read, k.is_known,
           dense_rank() OVER (PARTITION BY k.is_known ORDER BY c.name) AS place
      FROM counted c
     CROSS JOIN LATERAL (
           SELECT c.name IN ('', 'ep.*') OR c.name IN (SELECT d.name FROM outbox.destination d) AS is_known) k
)
SELECT p.name, p.why, p.jobs, p.due, p.retrying, p.scheduled, p.running, p.blocked, p.dead, p.standing_lanes, p.queues,
       p.behind, p.queued, p.due_retries, p.due_early, p.postponed,
       extract(epoch FROM p.retry_at - now())::float8 AS retry_in_s,
       extract(epoch FROM p.next_retry_at - now())::float8 AS next_retry_in_s,
       greatest(extract(epoch FROM now() - p.held_since), 0)::float8 AS held_s,
       extract(epoch FROM now() - p.late_since)::float8 AS late_s,
       extract(epoch FROM now() - p.free_since)::float8 AS free_s,
       p.has_bulk, greatest(extract(epoch FROM now() - p.urgent_since), 0)::float8 AS urgent_s,
       extract(epoch FROM now() - p.queued_since)::float8 AS queued_s, p.late[2] AS late_id, p.longest,
       ARRAY(SELECT n FROM unnest(p.lengths) AS n WHERE 2 * n >= p.longest) AS busy,
       ARRAY(SELECT b.id FROM unnest(p.lengths, p.last_ids) AS b (n, id) WHERE 2 * b.n >= p.longest) AS busy_ids,
       p.failing, p.death, p.lease, p.jobs_read,
       extract(epoch FROM clock_timestamp() - statement_timestamp())::float8 AS took_s
  FROM placed p
 WHERE p.is_known OR p.place <= 200
