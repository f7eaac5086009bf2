-- Writes one `relay.job.dead` event per destination for the jobs in `ids` that became dead in this transaction. The
-- event contains the number of such jobs and up to 100 of their ids. Jobs that are themselves relay events are ignored.
--
-- If `required` is true, the transaction fails if this event, or any later event in the same transaction, cannot be
-- written. See outbox.write_event.
--
-- locks   None.
-- index   job_pkey and attempt_pkey. IS TRUE stops the planner from scanning a whole dead-letter index instead.
-- order   By destination.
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
          -- Skip reading the jobs if no destination subscribes to the event.
          AND EXISTS (SELECT
                        FROM outbox.destination s
                       WHERE s.retired_at IS NULL AND s.topics && '{relay.*,relay.job.*,relay.job.dead}')
          AND j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead' AND j.finished_at = now()) IS TRUE
          AND NOT outbox.is_event_topic(j.topic)
        GROUP BY j.destination
        ORDER BY j.destination
       ) d
