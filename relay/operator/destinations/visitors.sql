-- The recent visitors whose row a replica of another version has replaced (visit.sql).
--
-- locks   none.
-- index   visit_pkey: at most one row.
SELECT f.value ->> 'name' AS seen_by, f.value ->> 'version' AS version
  FROM outbox.visit v
 CROSS JOIN LATERAL jsonb_each(v.findings) f
 WHERE f.value ? 'version' AND (f.value ->> 'until')::float8 > extract(epoch FROM now())
