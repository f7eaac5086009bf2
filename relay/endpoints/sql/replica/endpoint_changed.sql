-- Returns up to `limit` endpoints that were added or changed, and clears their `changed` flag. An endpoint with
-- plaintext credentials (`unsealed`) keeps the flag until they are encrypted, so a replica crash in between loses
-- nothing.
--
-- locks   the rows, SKIP LOCKED: another replica is processing a locked row, or an application is changing it again.
-- index   endpoint_changed; endpoint_pkey.
-- order   name.
WITH taken AS MATERIALIZED (
    SELECT e.name, e.unsealed IS NOT NULL AS unsealed
      FROM outbox.endpoint e
     WHERE e.changed AND (e.key_id IS NULL OR e.key_id = ANY (%(key_ids)s::text[]))
     ORDER BY e.name
     LIMIT %(limit)s
       FOR UPDATE SKIP LOCKED
),
cleared AS (
    UPDATE outbox.endpoint e SET changed = false
     WHERE e.name = ANY (ARRAY(SELECT t.name FROM taken t WHERE NOT t.unsealed))
)
SELECT t.name, t.unsealed, outbox.first_run_at(t.name) <= now() AS due FROM taken t
