-- Locks and returns the endpoints in `names` that have plaintext credentials. Skips those whose existing credentials
-- are encrypted with a key that is not in `key_ids`. endpoint_seal.sql follows in the same transaction.
--
-- locks   the rows, SKIP LOCKED: an application may hold a lock for a long time, or another replica is encrypting the
--         row.
-- index   endpoint_pkey.
SELECT e.*
  FROM unnest(%(names)s::text[]) AS n (name)
 CROSS JOIN LATERAL (
       SELECT k.name, k.tenant, k.filter::text, k.key_id, k.sealed, k.unsealed, k.fault
         FROM outbox.endpoint k
        WHERE k.name = n.name AND k.unsealed IS NOT NULL AND (k.key_id IS NULL OR k.key_id = ANY (%(key_ids)s::text[]))
          FOR UPDATE SKIP LOCKED
       ) e
