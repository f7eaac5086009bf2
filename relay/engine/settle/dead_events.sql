-- Writes one event for each destination with jobs, among the given ones, that became dead in this transaction. The
-- event has the number of these jobs and at most 100 ids. A dead job that is itself an event of the relay causes no
-- event.
--
-- With `required` the transaction fails if this or a later event cannot be written; see outbox.write_event.
--
-- locks   none.
-- index   job_pkey, attempt_pkey. Without IS TRUE a planner may choose an index of dead letters; see skip_dead_holders.sql.
-- order   destination.
WITH mode AS MATERIALIZED (
    SELECT set_config('outbox.events', CASE WHEN %(required)s::boolean THEN 'required' ELSE '' END, true) AS setting
)
SELECT outbox.write_event('job.dead', d.destination, json_build_object(
           'count', cardinality(d.ids), 'job_ids', d.ids[1:100],
           'why', (SELECT a.detail FROM outbox.attempt a WHERE a.job_id = d.ids[1] ORDER BY a.claim DESC LIMIT 1)))
  FROM mode m
 CROSS JOIN LATERAL (
       SELECT j.destination, array_agg(j.id ORDER BY j.id) AS ids
         FROM outbox.job j
        WHERE m.setting IS NOT NULL
          -- Without a subscriber, no job is read.
          AND EXISTS (SELECT
                        FROM outbox.destination s
                       WHERE s.retired_at IS NULL AND s.topics && '{relay.*,relay.job.*,relay.job.dead}')
          AND j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead' AND j.finished_at = now()) IS TRUE
          AND NOT outbox.is_event_topic(j.topic)
        GROUP BY j.destination
        ORDER BY j.destination
       ) d
