-- Returns the destinations for which live replicas have published different configuration fingerprints for at least
-- `for_s` seconds. Each row lists the fingerprints, with their replica names and ages.
-- relay/rules/diagnosis/fingerprints.py decides whether the difference is a real conflict.
--
-- locks   none.
-- index   replica_pkey: one row per replica.
-- order   destination.
SELECT f.key AS destination,
       jsonb_agg(jsonb_build_array(r.name, f.value -> 'url', f.value -> 'secrets', a.age_s)) AS fingerprints
  FROM outbox.replica r
 CROSS JOIN LATERAL jsonb_each(r.fingerprints) f
 CROSS JOIN LATERAL (SELECT extract(epoch FROM now())::float8 - (f.value ->> 'since')::float8 AS age_s) a
 WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
   AND a.age_s >= %(for_s)s::float8
 GROUP BY f.key
HAVING count(DISTINCT f.value - 'since') > 1
 ORDER BY f.key
