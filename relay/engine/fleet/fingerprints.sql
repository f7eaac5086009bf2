-- The destinations for which live replicas have published different fingerprints for `for_s` seconds or longer, and
-- these fingerprints with the replica's name and their age. relay/rules/diagnosis/fingerprints.py decides whether they
-- disagree.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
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
