-- Locks lanes for an operator's transaction: finds the holders as a claim does, and waits for their row locks.
--
-- Returns each lane's holder, and whether it is locked and still holds the lane. Another job may become the holder
-- during the wait. So the caller runs this statement again until every holder found is the one that it locked the time
-- before. Lanes without a holder are not returned.
--
-- locks   the holders. It waits for them until lock_timeout: a claim keeps such a lock for one statement, a settle for
--         one transaction. Once the holder is locked, no claim changes a row of the lane, and no settle of the holder
--         gets as far as looking for the next one.
-- index   job_running and job_lane, then job_pkey.
-- order   id, as in settles.
WITH holder AS MATERIALIZED (
    SELECT l.destination, l.entity_key, coalesce(r.id, h.id) AS id
      FROM unnest(%(destinations)s::text[], %(entity_keys)s::text[]) AS l (destination, entity_key)
      LEFT JOIN LATERAL (
           SELECT j.id
             FROM outbox.job j
            WHERE j.status = 'running' AND j.destination = l.destination AND j.entity_key = l.entity_key
            LIMIT 1
           ) r ON true
      LEFT JOIN LATERAL (
           -- BETWEEN can only be read from job_lane; see claim.sql.
           SELECT j.id
             FROM outbox.job j
            WHERE j.holds_lane AND j.destination = l.destination AND j.entity_key BETWEEN l.entity_key AND l.entity_key
            ORDER BY j.destination, j.entity_key, j.id
            LIMIT 1
           ) h ON true
     WHERE coalesce(r.id, h.id) IS NOT NULL
     ORDER BY coalesce(r.id, h.id)
)
SELECT h.destination, h.entity_key, h.id, locked.id IS NOT NULL AS locked
  FROM holder h
  LEFT JOIN LATERAL (
       SELECT j.id FROM outbox.job j WHERE j.id = h.id AND j.holds_lane FOR UPDATE
       ) locked ON true
