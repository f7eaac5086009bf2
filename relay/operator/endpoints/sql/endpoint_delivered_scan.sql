-- Finds delivered jobs to resend. Scans the tenant's next `batch_size` jobs after the id `after`, for those that were
-- delivered to the endpoint `name`. Selects by `created_at`, because a resend resets `finished_at`. A job is never
-- selected if its payload was manually set to null, because it could not be sent and would block its entity.
--
-- Returns one row: the first `limit` selected `ids`, the number of `selected` jobs and the `earliest` creation time
-- among them, and the highest id that was delivered but not selected. `last_scanned` is the cursor for the next batch,
-- or null once the scan has reached `last_id`.
--
-- locks   none; redrive.sql checks the status again.
-- index   job_tenant, which the row comparison forces.
-- order   id.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.destination, j.status, j.topic, j.created_at, num_nonnulls(j.payload, j.body) > 0 AS has_payload
      FROM outbox.job j
     WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
     ORDER BY j.tenant, j.id
     LIMIT %(batch_size)s
),
delivered AS MATERIALIZED (
    SELECT s.id, s.created_at,
           s.id <= %(last_id)s::bigint AND s.has_payload AND s.topic = ANY (%(topics)s::text[])
           AND s.created_at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz AS is_selected
      FROM scanned s
     WHERE s.destination = %(name)s::text AND s.status = 'done'
)
SELECT ARRAY(SELECT k.id FROM delivered k WHERE k.is_selected ORDER BY k.id LIMIT %(limit)s) AS ids,
       count(*) FILTER (WHERE d.is_selected) AS selected,
       min(d.created_at) FILTER (WHERE d.is_selected) AS earliest,
       coalesce(max(d.id) FILTER (WHERE NOT d.is_selected), 0) AS last_omitted,
       (SELECT max(s.id) FROM scanned s HAVING count(*) = %(batch_size)s AND max(s.id) < %(last_id)s::bigint)
           AS last_scanned
  FROM delivered d
