-- Returns the name and version of other replicas that recently ran a periodic check (a visit) of this sleeping
-- database. outbox.visit has only one row, so visit.sql saves these values in its `findings` column when a replica of
-- another version overwrites the row.
--
-- locks   none.
-- index   visit_pkey: at most one row.
SELECT f.value ->> 'name' AS seen_by, f.value ->> 'version' AS version
  FROM outbox.visit v
 CROSS JOIN LATERAL jsonb_each(v.findings) f
 WHERE f.value ? 'version' AND (f.value ->> 'until')::float8 > extract(epoch FROM now())
