-- Finds undelivered jobs with an entity key that were inserted while the id sequence was behind, for example after a
-- switchover by logical replication. These jobs have lower ids than older jobs. Returns their count and the first 20
-- ids.
--
-- The sequence is behind if a job's id is above the sequence's last value. `relay advance-ids` records that value in
-- the audit log, so the jobs can still be found afterward. An overtaking job has an id up to that value, but was
-- created after the 1,000 highest-numbered jobs in the skipped id range. If that range has no jobs, `older.created_at`
-- is null and no more jobs are read.
--
-- locks   none.
-- index   operation_pkey and job_pkey, backward; job_pkey up to the sequence's last value.
-- order   id.
WITH skipped AS (
    SELECT s.last_value - (NOT s.is_called)::integer AS from_id, 9223372036854775807 AS to_id
      FROM outbox.job_id_seq s
     UNION
    SELECT (o.detail ->> 'from_id')::bigint, (o.detail ->> 'to_id')::bigint
      FROM (SELECT k.verb, k.detail FROM outbox.operation k ORDER BY k.id DESC LIMIT 10000) o
     WHERE o.verb = 'advance-ids'
),
older AS MATERIALIZED (
    SELECT s.from_id,
           (SELECT max(h.created_at)
              FROM (SELECT j.created_at
                      FROM outbox.job j
                     WHERE j.id > s.from_id AND j.id <= s.to_id
                     ORDER BY j.id DESC LIMIT 1000) h) AS created_at
      FROM skipped s
),
overtaking AS (
    SELECT DISTINCT e.id
      FROM older o
     CROSS JOIN LATERAL (SELECT j.id
                           FROM outbox.job j
                          WHERE o.created_at IS NOT NULL AND j.id <= o.from_id AND j.created_at > o.created_at
                            AND j.entity_key IS NOT NULL AND j.status NOT IN ('done', 'discarded')
                         OFFSET 0) e
)
SELECT (SELECT count(*) FROM overtaking) AS jobs, ARRAY(SELECT e.id FROM overtaking e ORDER BY e.id LIMIT 20) AS ids
