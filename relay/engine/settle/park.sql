-- Parks claimed jobs whose topic this replica does not list; see relay/engine/parking. The claim is undone completely,
-- so parking uses neither an attempt nor one of the job's uncounted retries. `locked_by` still fences a late result.
-- A parked retry's `planned_at` and `not_before` move too, so that expedite_retries.sql leaves the job alone.
--
-- A job whose topic is abandoned becomes a dead letter, which keeps its lane if its element of `blocks` is true. Its
-- claim counts as an attempt, which records the reason. As with settle.sql, settle_lanes.sql must follow in the same
-- transaction.
--
-- fence   (claims, locked_by), as in settle.sql.
-- locks   This replica's running jobs, as in settle.sql. Then their rows in outbox.unlisted_topic.
-- index   job_pkey, from the arrays; unlisted_topic_pkey; parked_job_pkey.
-- order   Jobs by id. The caller sorts the arrays. Topics by destination and name.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', %(lock_timeout)s, true)
),
claimed AS MATERIALIZED (
    SELECT c.ordinal, c.blocks, j.*
      FROM settings,
           unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[], %(blocks)s::boolean[])
           WITH ORDINALITY AS c (id, claims, locked_by, blocks, ordinal)
     CROSS JOIN LATERAL (
           SELECT k.id, k.topic, k.claims, k.attempts,
                  CASE WHEN starts_with(k.destination, 'ep.') THEN 'ep.*' ELSE k.destination END AS destination,
                  CASE WHEN k.attempts > 1 AND k.run_at <= k.planned_at THEN k.planned_at END AS planned_at
             FROM outbox.job k
            WHERE k.id = c.id AND k.claims = c.claims AND k.locked_by = c.locked_by
              FOR UPDATE
           ) j
),
unlisted AS (
    INSERT INTO outbox.unlisted_topic AS t (destination, topic)
    SELECT DISTINCT c.destination, c.topic FROM claimed c ORDER BY 1, 2
        ON CONFLICT (destination, topic) DO UPDATE SET parked_at = clock_timestamp()
    RETURNING t.destination, t.topic, (outbox.abandoned_at(t.destination, t.topic, t.since) <= now()) IS TRUE AS is_dead
),
decided AS MATERIALIZED (
    SELECT c.*, u.is_dead, now() + interval '1 h' AS until
      FROM claimed c
      JOIN unlisted u ON u.destination = c.destination AND u.topic = c.topic
),
listed AS (
    INSERT INTO outbox.parked_job (destination, topic, job_id, claims, planned_at)
    SELECT d.destination, d.topic, d.id, d.claims - 1, d.planned_at FROM decided d WHERE NOT d.is_dead
        ON CONFLICT (destination, topic, job_id) DO UPDATE SET claims = excluded.claims, planned_at = excluded.planned_at
),
recorded AS (
    INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s)
    SELECT d.id, d.claims, d.attempts, %(replica)s, 'topic', %(detail)s::text || d.topic, 0 FROM decided d WHERE d.is_dead
        ON CONFLICT (job_id, claim) DO NOTHING
)
UPDATE outbox.job j
   SET status = CASE WHEN d.is_dead THEN 'dead' ELSE 'pending' END,
       holds_lane = NOT d.is_dead OR d.blocks,
       finished_at = CASE WHEN d.is_dead THEN now() END,
       run_at = CASE WHEN d.is_dead THEN j.run_at ELSE d.until END,
       planned_at = CASE WHEN d.attempts > 1 AND NOT d.is_dead THEN d.until END,
       not_before = CASE WHEN d.attempts > 1 AND NOT d.is_dead THEN d.until END,
       attempts = j.attempts - (NOT d.is_dead)::integer,
       claims = j.claims - (NOT d.is_dead)::integer,
       locked_by = NULL,
       locked_until = NULL
  FROM decided d
 WHERE j.id = ANY (ARRAY[d.id])
RETURNING d.ordinal, j.id, d.is_dead
