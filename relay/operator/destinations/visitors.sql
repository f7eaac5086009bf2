-- Returns the name and version of replicas that recently visited this sleeping database, but whose outbox.visit row has
-- since been overwritten by a replica of another version (see visit.sql).
--
-- locks   none.
-- index   visit_pkey: at most one row.
SELECT f.value ->> 'name' AS seen_by, f.value ->> 'version' AS version
  FROM outbox.visit v
 CROSS JOIN LATERAL jsonb_each(v.findings) f
 WHERE f.value ? 'version' AND (f.value ->> 'until')::float8 > extract(epoch FROM now())
