-- Finds state changes that have no event in the same transaction, and events that have no matching change. Changes to
-- the destination `events` or to event jobs produce no events. Endpoints only produce `relay.endpoint.*` events.
WITH expected AS (
    SELECT c.xid, c.topic, coalesce(c.destination, '') AS destination,
           array_remove(array_agg(c.job_id ORDER BY c.job_id), NULL) AS job_ids
      FROM chaos.change c
      LEFT JOIN outbox.job j ON j.id = c.job_id
     WHERE c.destination IS DISTINCT FROM 'events' AND starts_with(j.topic, 'relay.') IS NOT TRUE
       AND coalesce(starts_with(c.destination, 'ep.'), false) = starts_with(c.topic, 'relay.endpoint.')
     GROUP BY c.xid, c.topic, c.destination
),
written AS (
    SELECT h.xid, e.topic, coalesce(e.payload ->> 'destination', '') AS destination,
           ARRAY(SELECT i::bigint FROM json_array_elements_text(e.payload #> '{data,job_ids}') i) AS job_ids
      FROM outbox.job e
      JOIN chaos.history h ON h.job_id = e.id AND h.was IS NULL
     WHERE e.destination = 'events'
       AND e.topic NOT IN ('relay.job.delayed', 'relay.job.recovered') -- these report findings, not changes
)
SELECT topic, destination, job_ids, w.xid IS NULL AS missing
  FROM expected e
  FULL JOIN written w USING (xid, topic, destination, job_ids)
 WHERE e.xid IS NULL OR w.xid IS NULL
