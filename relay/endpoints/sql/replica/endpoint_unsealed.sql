-- Those of these endpoints that have credentials in clear, unless their other credentials need a key that the caller
-- lacks. endpoint_seal.sql follows in the same transaction.
--
-- locks   the rows, SKIP LOCKED: an application's transaction may hold one for long, or another replica seals it.
-- index   endpoint_pkey.
SELECT e.*
  FROM unnest(%(names)s::text[]) AS n (name)
 CROSS JOIN LATERAL (
       SELECT k.name, k.tenant, k.filter::text, k.key_id, k.sealed, k.unsealed, k.fault
         FROM outbox.endpoint k
        WHERE k.name = n.name AND k.unsealed IS NOT NULL AND (k.key_id IS NULL OR k.key_id = ANY (%(key_ids)s::text[]))
          FOR UPDATE SKIP LOCKED
       ) e
